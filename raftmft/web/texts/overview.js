// The text of the overview and of the charts of transfers.

import { number, size } from "../shared/format.js";
import { counted } from "../shared/phrases.js";

const MINUTE_MS = 60_000;

/** "12 minutes", "5 hours" or "7 days". */
function length(ms) {
  const minutes = Math.max(1, Math.round(ms / MINUTE_MS));
  if (minutes < 90) return counted(minutes, "minute");
  return minutes < 36 * 60 ? counted(Math.round(minutes / 60), "hour") : counted(Math.round(minutes / 1440), "day");
}

export const OVERVIEW = {
  pages: { overview: "Overview" },
  activity: {
    period: "Period", ranges: { "24h": "24 hours", "30d": "30 days", "12mo": "12 months" },
    charts: { files: "Files", bytes: "Data", failures: "Failures" },
    parts: {
      uploads: "uploaded", downloads: "downloaded", upload_bytes: "uploaded", download_bytes: "downloaded",
      failed: "failed", undelivered: "not delivered",
    },
    ofUser: "Activity",
  },
  overview: {
    due: "Expected today", noneDue: "No files are expected today.",
    dueCounts: (counts, word) =>
      Object.entries(counts).filter(([, count]) => count).map(([state, count]) => `${number(count)} ${word(state)}`)
        .join(", "),
    waiting: "Waiting deliveries", noneWaiting: "No deliveries are waiting.",
    waitingFor: (count, ms) => `${counted(count, "event")}, ${length(ms)}`,
    inTotal: (count) => `${counted(count, "event")}, by rule and longest wait`,
    busiest: "Busiest partners", noneBusy: "No files were transferred in this period.",
    volume: (files, bytes) => `${counted(files, "file")}, ${size(bytes)}`,
    space: "Space", used: (used, room) => `${size(used)} used, ${size(room)} free`,
    noRate: "A forecast needs ten minutes with all members running.",
    notGrowing: (ms) => `No growth in the last ${length(ms)}.`,
    growth: (day, bytes, ms) =>
      `${day ? `Full on ${day}` : "Not full within ten years"} at the rate of the last ${length(ms)}, ${
        size(bytes)} a day.`,
    throughput: "Throughput", unknown: "Not known at the moment.", silent: "no report",
    flow: (received, sent) => `${size(received)}/s in, ${size(sent)}/s out`,
    shareOf: (member) => `Share of ${member}`,
  },
};
