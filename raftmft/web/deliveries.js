// The state of a transfer's delivery by each rule, and the decisions that an event can wait for.

import { html } from "./preact.js";
import { T } from "./texts.js";
import { badge, link, text, tonedBadge, word } from "./widgets.js";

const WORDS = T.transfers;
const DECISIONS = { held: ["eventSend", "eventDrop"], unknown: ["eventConfirm", "eventSend", "eventDrop"] };

/** The tone of a row or notice, for the state of a delivery or an event. */
export const ROW_TONES = { failed: "bad", unknown: "warn", held: "warn", retrying: "warn" };

export const hasDisabledRule = ({ rule, waits_for }) => waits_for === `rule ${rule}, which is disabled`;
/** Returns the actions for a held or unknown event, and undefined for any other. */
export const decisionsOf = (event) => (hasDisabledRule(event) ? ["eventDrop"] : DECISIONS[event.hold]);

/** The badge for a state of a transfer or of one of its rules. It is green only once every rule has delivered. */
export function transferBadge(state, { delivery }) {
  const isPremature = ["ok", "done"].includes(state) && !["", "none", "done"].includes(delivery);
  return isPremature ? tonedBadge("idle", word(state), state) : badge(state);
}

/** The badge for the worst state of a transfer's rules. */
export const deliveryBadge = (transfer) => (transfer.delivery === "none" ? tonedBadge("idle", WORDS.noRule, "none")
  : transfer.delivery && transferBadge(transfer.delivery, transfer));

/** One line for each rule, with its state and the cause. `shorten` is applied to the cause. */
export function deliveryLines(transfer, shorten = (cause) => cause) {
  const line = ({ rule, state, cause, connections, resend }) => html`
    <li data-rule=${rule}>
      ${resend && resend !== "done" ? tonedBadge("warn", WORDS.withResend(resend), state)
        : transferBadge(state, transfer)}
      <span>${text(WORDS.byRule(rule, connections))}</span>
      ${cause && html`<small>${text(shorten(cause))}</small>`}
    </li>`;
  if (!transfer.deliveries?.length) return deliveryBadge(transfer);
  return html`<ul class="deliveries">${transfer.deliveries.map(line)}</ul>`;
}

/** A link to the transfers that a rule has not delivered, or that a connection has not received. */
export const undeliveredLink = (filter) => link(WORDS.toUndelivered, "transfers", { ...filter, undelivered: true });
