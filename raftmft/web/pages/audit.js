// The Audit log page. A search reads the log backward in steps and shows its results as they arrive.

import { ask, queryText, useLoaded } from "../api.js";
import { offset, quoted, size } from "../format.js";
import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, command, Filter, Input, Loaded, PAGE_ROWS, pager, Table, text, when, word } from "../widgets.js";

export const KINDS = ["login", "login_refused", "logout", "open", "read_end", "publish", "partial", "rename", "remove",
  "mkdir", "rmdir", "setstat", "symlink", "link", "copy", "session_expired", "session_killed", "inspect", "retention",
  "admin"];
const utc = (local) => local && (new Date(local).toJSON() ?? local);

async function search(wanted, before, tell, signal) {
  let records = [];
  for (let top; ; ) {
    const step = await ask("GET", "/audit/search", { query: { ...wanted, before, limit: PAGE_ROWS - records.length } });
    [records, before] = [[...records, ...step.records], step.next];
    if (before === null || records.length >= PAGE_ROWS || signal.aborted) return { records, next: before };
    top ??= before;
    tell({ records, part: 1 - before / top });
  }
}

function commandFor({ contains, ...filters }) {
  const options = Object.entries(filters).map(([key, value]) => (value ? ` --${key} ${quoted(value)}` : ""));
  return `audit query${options.join("")}${contains ? ` | grep -iF -- ${quoted(contains)}` : ""}`;
}

export function Audit({ query }) {
  const { user, kind, text: contains, since, until } = query;
  const wanted = { user, kind, contains, since: utc(since), until: utc(until) };
  const state = useLoaded(queryText(query), (tell, signal) => search(wanted, query.before, tell, signal));
  const show = ({ records, next, part }) => html`
    ${part !== undefined && html`<p><label>${T.searching} <progress value=${part} /></label></p>`}
    ${(records.length > 0 || part === undefined) && html`
      <${Table} label=${T.pages.audit} rows=${records} columns=${{
        time: (time) => when(time),
        kind: word,
        user: null,
        what: (_, { path, target }) => (path && target ? html`${text(path)} → ${text(target)}` : path ?? target),
        size: (bytes) => (bytes === null ? "" : size(bytes)),
        address: null,
        member: null,
        outcome: null,
      }} />`}
    ${pager("before", next)}`;
  return html`
    <${Filter}>
      <${Input} name="user" value=${user} />
      <${Input} name="kind" value=${kind} choices=${["", ...KINDS]} />
      <${Input} name="text" value=${contains} label=${T.findRecord} />
      <${Input} name="since" value=${since} type="datetime-local" label="${T.labels.since} (${offset()})" />
      <${Input} name="until" value=${until} type="datetime-local" label="${T.labels.until} (${offset()})" />
    <//>
    <${Loaded} state=${state} show=${show} words=${commandFor(wanted)} />
    <h2>${T.exports}</h2>
    <div class="buttons">
      <a class="button" download href="/panel/audit.csv${queryText(wanted)}">${T.exportFound}</a>
      <a class="button" download href="/panel/audit.jsonl">${T.exportAll}</a>
      ${buttons(["checkAudit", "auditKey", "auditKeyRenew"])}
    </div>
    ${command("audit export --file audit.jsonl")}
    <h2>${T.syslog}</h2>
    ${buttons(["syslogShow", "syslogSet", "syslogRemove"])}`;
}
