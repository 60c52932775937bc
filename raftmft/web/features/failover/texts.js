// The text of the list of local failures.

import { action } from "../../shared/phrases.js";

export const TEXTS = {
  pages: { "local-failures": "Local failures" },
  about: {
    "local-failures": "Servers, mounts and programs that a member cannot use. Other members do that work meanwhile.",
  },
  problems: { "local-failures": ["Local failure", "Show local failures"] },
  labels: { failed_service: "Service" },
  actions: {
    failureIgnore: action("Ignore", "Omits this failure from the status. Use this if the member is not meant to " +
      "use the service."),
    failureReport: action("Report", "Shows this failure in the status again."),
  },
  failover: {
    none: ["No local failures", "No member is known to fail where others succeed."],
    truncated: "Only the first failures of each member are listed.",
    ignored: "ignored",
    reported: "reported",
  },
};
