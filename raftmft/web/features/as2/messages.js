// The pages for AS2 messages: all of them, and one with its evidence.

import { mayDo } from "../../actions.js";
import { useAnswer } from "../../api.js";
import { Download, fetchFile } from "../../pages/reports.js";
import { html, Panel, useContext } from "../../preact.js";
import { quoted, size } from "../../shared/format.js";
import { sentence, T } from "../../texts.js";
import {
  buttons, code, emptyState, facts, Filter, href, Input, link, Loaded, PAGE_ROWS, pageActions, pager, Table, text,
  tonedBadge, when,
} from "../../widgets.js";

const WORDS = T.as2;
const ROUTE = "/as2/messages";
/** A larger export is a link, so that the browser streams it to disk, and itself reports a failure. */
const MAX_BUFFERED_BYTES = 256 << 20;
const TONES = { received: "good", sending: "busy", awaiting: "busy", confirmed: "good", sent: "idle", failed: "bad" };

const stateBadge = (state) => tonedBadge(TONES[state], state);
export const filled = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));

export function Messages({ query: { partner, name, message_id, direction, state, before } }) {
  const wanted = filled({ partner, name, message_id, direction, state, before });
  const answer = useAnswer(ROUTE, { ...wanted, limit: PAGE_ROWS });
  const show = ({ messages, next }) => html`
    <${Table} label=${T.pages["as2-messages"]} rows=${messages} sort=${false} empty=${emptyState(...WORDS.noMessages)}
      searched=${Object.keys(wanted).length > 0} open=${({ id }) => href("as2-message", { id })}
      tone=${(one) => one.state === "failed" && "bad"} columns=${{
        file: (_, one) => one.name,
        state: (state, one) => [stateBadge(state), one.direction === "in" && text(` ${one.detail}`)],
        as2_outcome: (_, one) => WORDS.outcomes[one.outcome] ?? "",
        time: (time) => when(time),
        as2_direction: (_, one) => WORDS.directions[one.direction],
        as2_partner: (_, one) => one.partner,
        size: (bytes) => size(bytes),
      }} />
    ${next && messages.length < PAGE_ROWS && html`<p class="note">${WORDS.searchContinues}</p>`}
    ${pager("before", next)}`;
  const options = Object.entries(wanted).map(([key, value]) => ` --${key.replace("_", "-")} ${quoted(value)}`);
  return html`
    <${Filter}>
      <${Input} name="partner" label=${T.labels.as2_partner} hint=${null} value=${partner} />
      <${Input} name="name" label=${T.labels.file} hint=${null} value=${name} placeholder="*.edi" />
      <${Input} name="message_id" label=${T.labels.as2_message_id} value=${message_id} />
      <${Input} name="direction" label=${T.labels.as2_direction} choices=${Object.keys(WORDS.directions)}
        words=${(one) => WORDS.directions[one]} value=${direction} />
      <${Input} name="state" choices=${["", ...Object.keys(TONES)]} value=${state} />
    <//>
    <${Loaded} state=${answer} show=${show} words="as2 message list${options.join("")}" />`;
}

export function Message({ query: { id = "?" } }) {
  const { role } = useContext(Panel);
  const path = `${ROUTE}/${encodeURIComponent(id)}`;
  const exportLink = html`<a class="button" download="" href="/api/v1${path}/export">${WORDS.export}</a>`;
  const exportButton = (label, query) =>
    html`<${Download} label=${label} type="application/zip" load=${() => fetchFile(`${path}/export`, query)} />`;
  const show = (one) => {
    const [from, to] = one.direction === "in" ? [one.their_id, one.our_id] : [one.our_id, one.their_id];
    return html`
      ${mayDo(role, "admin") && pageActions(one.size > MAX_BUFFERED_BYTES ? exportLink : exportButton(WORDS.export),
        one.content === "kept" && exportButton(WORDS.exportWithoutContent, { no_content: true }))}
      <h2 class="subject">${text(one.name)} <span>${stateBadge(one.state)}</span></h2>
      ${one.detail && html`<p class="notice ${one.state === "failed" ? "bad" : ""}">${text(sentence(one.detail))}</p>`}
      ${one.outcome === "unknown" && buttons(["as2MessageSettle"], { id: one.id })}
      ${facts(filled({
        as2_outcome: WORDS.outcomes[one.outcome], as2_reason: one.reason && text(one.reason),
        time: when(one.time),
        as2_partner: mayDo(role, "operator") ? link(one.partner, "as2-partner", { name: one.partner }) : one.partner,
        as2_from: code(from), as2_to: code(to), size: size(one.size), as2_message_id: code(`<${one.message_id}>`),
        as2_protection: one.protection, as2_mic: code(one.mic), as2_mdn: one.has_mdn ? when(one.state_time) : T.none,
        as2_repeats: one.repeats, as2_content: WORDS.contents[one.content],
      }))}
      <p class="links">
        ${one.transfer && link(T.events.toTransfer, "transfer", { id: one.transfer })}
        ${one.event && link(T.transfers.toEvent, "event", { id: one.event })}
      </p>`;
  };
  return html`<${Loaded} state=${useAnswer(path)} show=${show} words="as2 message show ${quoted(id)}" />`;
}
