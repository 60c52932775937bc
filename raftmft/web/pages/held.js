// The Pending files page, which lists the uploads that are awaiting inspection, and the page of one such file.

import { useAnswer } from "../api.js";
import { html, Panel, useContext } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { badge, buttons, emptyState, facts, href, link, Loaded, pageActions, Table, text, when } from "../widgets.js";

const WORDS = T.pending;
const ACTIONS = ["inspectionRelease", "inspectionDrop"];
/** As MAX_PENDING in core/inspection/pending.py, and OVERDUE_MS in server/attention/entries.py. */
const [MAX_PENDING, OVERDUE_MS] = [10_000, 15 * 60_000];

/** Loads all pending files, and returns the result with a function that tells a file's state. */
function usePendingFiles() {
  const now = useContext(Panel).live.now_ms ?? Date.now();
  const stateOf = ({ error, since }) => (error || Date.parse(since) < now - OVERDUE_MS ? "stuck" : "pending");
  return [useAnswer("/inspections", { limit: MAX_PENDING }), stateOf];
}

export function Held() {
  const [state, stateOf] = usePendingFiles();
  const show = ({ held }) => html`
    <${Table} label=${T.pages.held} rows=${held} pageBy="first" open=${({ id }) => href("pending-file", { id })}
      tone=${(one) => stateOf(one) === "stuck" && "bad"} empty=${emptyState(...WORDS.none)}
      select=${{ key: ({ id }) => id, about: ({ file }) => file, actions: ACTIONS }} columns=${{
        path: (_, one) => one.file,
        state: (_, one) => badge(stateOf(one)),
        since: (time) => when(time),
        user: null,
        rule: (_, one) => one.rules.join(", "),
        error: null,
        actions: (_, { id, file }) => buttons(ACTIONS, { id }, file),
      }} />`;
  return html`<${Loaded} state=${state} show=${show} words="inspection list" />`;
}

export function PendingFile({ query: { id } }) {
  const [state, stateOf] = usePendingFiles();
  const show = ({ held }) => {
    const one = held.find((file) => String(file.id) === id);
    // Both IDs are the Raft index at which the upload was closed.
    const toTimeline = html`<p class="links">${link(T.events.toTransfer, "transfer", { id })}</p>`;
    if (!one) return html`<p class="notice">${WORDS.gone}</p>${toTimeline}`;
    return html`
      ${pageActions(buttons(ACTIONS, { id: one.id }, one.file))}
      <h2 class="subject">${text(one.file)} <span>${badge(stateOf(one))}</span></h2>
      ${one.error && html`<p class="notice bad">${text(one.error)}</p>`}
      ${facts({ user: one.user, size: size(one.size), since: when(one.since),
        inspected_by: one.rules.join(", ") || T.none, id: String(one.id) })}
      ${toTimeline}`;
  };
  return html`<${Loaded} state=${state} show=${show} words="inspection list" />`;
}
