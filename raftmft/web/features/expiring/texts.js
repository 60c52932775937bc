// The text of the list of what expires soon.

import { action } from "../../shared/phrases.js";

export const TEXTS = {
  pages: { expiring: "Expiring" },
  about: { expiring:
    "Accounts, passwords, keys, invitations, certificates and calendars that expire soon, or recently did." },
  problems: { expiring: ["Expiry", "Show what expires"] },
  labels: { expiry_of: "Belongs to", expiry_what: "What", expiry_fix: "What to do", within: "Within" },
  actions: { userExtend: action("Extend", "Sets a new expiry for the account.", { hints: { expires: "" } }) },
  expiring: {
    none: ["Nothing expires in this period", "Choose a longer period to look further ahead."],
    unchecked: (line) => `Not checked: ${line}`,
    search: "Name or kind",
    period: (period) => period.replace(/d$/, " days"),
    states: { expired: "expired", urgent: "soon", later: "valid" },
    owners: {
      user: "User", administrator: "Administrator", directory: "LDAP directory", rule: "Rule", member: "Member",
      connection: "Connection", expectation: "Expectation", gateway: "Gateway", "backup-target": "Backup target",
      cluster: "Cluster", "ftps-clients": "FTPS clients", mail: "Mail server", syslog: "Syslog", acme: "ACME",
    },
  },
};
