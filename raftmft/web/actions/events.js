// The dialogs for events and pending files. Their IDs come from the row or page, so nobody types one.

import { admin, field, flag, folded, needed, operator, picker } from "./fields.js";

const id = needed("id", "{}", { type: "hidden", read: Number });
const ofRule = [needed("rule", "--rule {}", picker("rules")), field("waiting", "--waiting", flag)];

export const EVENT_ACTIONS = {
  eventRetry: operator("POST /events/retry", "event retry", {
    fields: [id, ...folded(field("delivered", "--delivered", flag))], impact: "event-retry?id",
  }),
  eventClose: operator("POST /events/close", "event close", { fields: [id] }),
  eventDrop: admin("POST /events/drop", "event drop", { fields: [id], impact: "event-drop?id" }),
  eventRetryAll: operator("POST /events/retry", "event retry", { fields: ofRule, impact: "event-retry?rule&waiting" }),
  eventDropAll: admin("POST /events/drop", "event drop", { fields: ofRule, impact: "event-drop?rule&waiting" }),
  transferResend: operator("POST /transfers/{id}/resend", "transfer resend {id}", {
    fields: [
      field("rule", "--rule {}", picker("rules")), field("connection", "--connection {}", picker("connections")),
      field("as_newest", "--force", { ...flag, sentAs: "force" }),
    ],
    impact: "transfer-resend?id&rule&connection&force={as_newest}",
  }),
  downloadResend: operator("POST /transfers/{id}/resend", "transfer resend {id}", { impact: "transfer-resend?id" }),
  inspectionRelease: admin("POST /inspections/release", "inspection release", { fields: [id] }),
  inspectionDrop: admin("POST /inspections/drop", "inspection drop", { fields: [id], impact: "inspection-drop?id" }),
};
