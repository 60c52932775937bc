// The Retention page: policies, versions and trash, legal holds, keepers and their requests.

import { quoted, size } from "../format.js";
import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, Filter, Input, link, List, when } from "../widgets.js";

const UNITS = [[86400, "d"], [3600, "h"], [60, "m"], [1, "s"]];
const since = (time) => when(time);

function period(seconds) {
  const [unit, word] = UNITS.find(([length]) => seconds % length === 0);
  return seconds ? `${seconds / unit}${word}` : T.unknown;
}

const kept = (of, label, query, pagedBy) => html`
  <h3>${label}</h3>
  <${List} path="/${of}" ...${{ of, label, query, pagedBy }} words="file ${of} ${quoted(query.path)}" columns=${{
    path: null, version: String, since, size, actions: (_, row) => buttons(["fileRestore"], row, row.path),
  }} />`;

export const Retention = ({ query: { path, after } }) => html`
  ${buttons(["retentionKeep", "retentionDelete", "retentionArchive", "retentionLock", "holdAdd", "keepersSet"])}
  <${List} path="/retention" of="policies" label=${T.policies} words="retention list" columns=${{
    path: (path) => link(path, "retention", { path }),
    expire_s: period, archive: null, versions: null, trash_s: period, write_once_s: period, kept_bytes: size,
    overdue: null, actions: (_, row) => buttons(["retentionRemove"], row, row.path),
  }} />
  <h2>${T.kept}</h2>
  ${buttons(["restoreAsOf"], { path, all: true })}
  <${Filter}><${Input} name="path" label=${T.findKept} value=${path} /><//>
  ${path && [kept("trash", T.labels.trash_s, { path, after }, "version"),
    kept("versions", T.labels.versions, { path })]}
  <h2>${T.labels.holds}</h2>
  <${List} path="/holds" of="holds" label=${T.labels.holds} words="hold list" columns=${{
    name: null, path: null, since, by: null, reason: null, actions: (_, row) => buttons(["holdRelease"], row, row.name),
  }} />
  <h2>${T.labels.keepers}</h2>
  <${List} path="/retention/keepers" of="keepers" label=${T.labels.keepers} words="retention keepers"
    columns=${{ name: null, counts: (counts) => (counts ? T.yes : T.no) }} />
  <h2>${T.requests}</h2>
  <${List} path="/retention/requests" of="requests" label=${T.requests} words="retention requests"
    columns=${{ what: null, by: null, since, actions: (_, row) => buttons(["requestCancel"], row, row.what) }} />`;
