// The text of receipts and of the Reports page.

import { counted } from "../shared/phrases.js";

export const REPORTS = {
  pages: { reports: "Reports" },
  about: { reports: "Each partner's volumes, failures and misses for a day, a week or a month." },
  labels: {
    uploadVolume: "Uploaded", downloadVolume: "Downloaded", failureReasons: "Failures", missedDeadlines: "Misses",
    reportDay: "Day", missDeadline: "Deadline", missText: "What was missed", failedTransfers: "Failed",
  },
  reports: {
    partner: "Partner", group: "Group", connection: "Connection",
    period: "Period", date: "A day in the period", zone: "Time zone",
    title: ({ period, first_day, last_day, zone }) =>
      `${period === "day" ? first_day : `${first_day} to ${last_day}`} (${zone})`,
    incomplete: "This period has not ended yet, so the numbers are incomplete.",
    volume: (count, size) => (count ? `${counted(count, "file")}, ${size}` : "None"),
    failures: (all) => all.map(({ kind, reason, count }) => `${counted(count, kind)}: ${reason}`).join("; "),
    byDay: "By day", misses: "Missed deadlines",
    downloads: { html: "Download HTML", csv: "Download CSV" },
    nothing: "No transfers or misses in this period",
    nothingAdvice: "By default, the last complete period is shown. To see today so far, choose today's date.",
    mail: "Mail a report regularly",
    mailAdvice: "Add a rule with the trigger schedule and the action “Mail a partner's report”. Each mail is about "
      + "one partner only.",
    toRules: "Go to rules",
    receipt: "Download receipt",
    pushReceipt: (connection) => `Receipt for ${connection}`,
    saved: (name) => `Downloaded ${name}.`,
  },
};
