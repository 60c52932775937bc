// The dialogs for events and pending files. Their IDs come from the row or page, so nobody types one.

import { ask } from "../api.js";
import { T } from "../texts.js";
import { admin, field, flag, needed, operator, picker } from "./fields.js";

const RESEND_PAGE = 500;
const FILTERS = ["user", "visitor", "folder", "name", "kind", "result", "connection", "rule", "since", "until"];
const FILTER_FLAGS = ["any_holder", "failed", "undelivered"];

const id = needed("id", "{}", { type: "hidden", read: Number });
const rule = needed("rule", "--rule {}", picker("rules"));
const ofRule = [rule, field("waiting", "--waiting", flag)];
const held = { fields: [rule], body: { held: true } };
const retry = operator("POST /events/retry", "event retry", { fields: [id], impact: "event-retry?id" });
const asNewest = field("as_newest", "--force", { ...flag, sentAs: "force" });
const filters = [
  ...FILTERS.map((name) => field(name, `--${name} {}`, { type: "hidden" })),
  ...FILTER_FLAGS.map((name) => field(name, `--${name.replace("_", "-")}`, { type: "hidden" }))];

/** Sends what the preview has listed. Another try with the same preview sends nothing twice. */
async function resendAll({ path, values: { impact, connection, as_newest: force }, tell }) {
  if (!impact || impact.refusal) throw new Error(impact?.refusal ?? T.transfers.needsPreview);
  const { deliveries, run, previewed } = impact;
  const total = { queued_files: 0, skipped_transfers: [] };
  for (let start = 0; start < deliveries.length; start += RESEND_PAGE) {
    const body = { deliveries: deliveries.slice(start, start + RESEND_PAGE), run, previewed, connection, force };
    const { files, skipped } = await ask("POST", path, { body });
    total.queued_files += files;
    total.skipped_transfers.push(...skipped.map(({ transfer, reason }) => `${transfer}: ${reason}`));
    tell(T.transfers.resending(total.queued_files));
  }
  return { ...total, queued_files: String(total.queued_files) };
}

export const EVENT_ACTIONS = {
  eventRetry: retry,
  eventSend: retry,
  eventConfirm: operator("POST /events/retry", "event retry --delivered", { fields: [id], body: { delivered: true } }),
  eventClose: operator("POST /events/close", "event close", { fields: [id] }),
  eventDrop: admin("POST /events/drop", "event drop", { fields: [id], impact: "event-drop?id" }),
  eventRetryAll: operator("POST /events/retry", "event retry", { fields: ofRule, impact: "event-retry?rule&waiting" }),
  eventDropAll: admin("POST /events/drop", "event drop", { fields: ofRule, impact: "event-drop?rule&waiting" }),
  eventSendHeld: operator("POST /events/retry", "event retry --held", {
    ...held, impact: "event-retry?rule&held=true",
  }),
  eventDropHeld: admin("POST /events/drop", "event drop --held", { ...held, impact: "event-drop?rule&held=true" }),
  eventConfirmAll: operator("POST /events/retry", "event retry --delivered", {
    fields: [rule], body: { delivered: true },
  }),
  transferResend: operator("POST /transfers/{id}/resend", "transfer resend {id}", {
    fields: [
      field("rule", "--rule {}", picker("rules")), field("connection", "--connection {}", picker("connections")),
      asNewest,
    ],
    impact: "transfer-resend?id&rule&connection&force={as_newest}",
  }),
  transferResendAll: operator("POST /transfers/resend", "transfer resend", {
    fields: [...filters, asNewest], run: resendAll, result: ["queued_files", "skipped_transfers"],
    impact: `transfer-resend-all?${filters.map(({ name }) => name).join("&")}&force={as_newest}`,
  }),
  downloadResend: operator("POST /transfers/{id}/resend", "transfer resend {id}", { impact: "transfer-resend?id" }),
  inspectionRelease: admin("POST /inspections/release", "inspection release", { fields: [id] }),
  inspectionDrop: admin("POST /inspections/drop", "inspection drop", { fields: [id], impact: "inspection-drop?id" }),
};
