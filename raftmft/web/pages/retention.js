// The Retention page: policies, versions and trash, legal holds, keepers and their requests.

import { useAnswer } from "../api.js";
import { Picker } from "../forms/controls.js";
import { html } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { buttons, emptyState, Filter, href, List, Loaded, pageActions, section, when } from "../widgets.js";
import { LongList, useLongList } from "./long-list.js";
import { Trash, Versions } from "./kept.js";

const UNITS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
const since = (time) => when(time);

export function period(seconds) {
  const [unit, word] = UNITS.find(([length]) => seconds % length === 0);
  return seconds ? `${seconds / unit}${word}` : T.unknown;
}

function trashPeriod(own, { default_trash_s }) {
  if (own < 0) return T.none;
  return !own && default_trash_s ? `${period(default_trash_s)} (${T.labels.default.toLowerCase()})` : period(own);
}

export const HISTORY_OPTION = "audit.delete_after_s";

function History() {
  const show = ({ delete_after_s, delay, removed }) => html`
    <p>${T.historyKept(delete_after_s && period(delete_after_s))} ${removed && T.historyRemoved(removed)}</p>
    ${delay && html`<p class="notice warn">${T.historyDelayed(delay)}</p>`}`;
  return html`<${Loaded} state=${useAnswer("/audit/retention")} show=${show} words="audit retention" />`;
}

function Unlisted() {
  const { trees, kept_bytes } = useAnswer("/retention", { limit: 1 }).value?.unlisted ?? {};
  return trees > 0 && html`<p class="note">${T.files.unlisted(trees, size(kept_bytes))}</p>`;
}

const actionsOf = ({ removed }) => (removed ? [] : ["retentionRemove"]);

export const Retention = ({ query: { path } }) => html`
  ${pageActions(buttons(["retentionKeep", "retentionDelete", "retentionArchive", "retentionLock"]))}
  <${LongList} list=${useLongList("/retention", "policies", ["path", "kept_bytes"], "policy_")} label=${T.policies}
    words="retention list" open=${({ path }) => href("files", { path, view: "trash" })}
    select=${{ key: ({ path }) => path, actions: actionsOf }}
    empty=${emptyState(...T.empty.policies, buttons(["retentionKeep"]))} columns=${{
      path: null, expire_s: period, archive: null, versions: null, trash_s: trashPeriod, write_once_s: period,
      kept_bytes: size, overdue: null, actions: (_, row) => buttons(actionsOf(row), row, row.path),
    }} />
  <${Unlisted} />
  ${section(T.kept, buttons(["restoreAsOf"], { path, all: true }))}
  <${Filter}><${Picker} key=${path} name="path" of="places" label=${T.findKept} hint=${null} value=${path} /><//>
  ${path && html`<h3>${T.labels.trash_s}</h3><${Trash} path=${path} />`}
  ${path?.split("/").filter(Boolean).length > 1 && html`<h3>${T.labels.versions}</h3><${Versions} path=${path} />`}
  ${section(T.history, buttons(["auditRetention"], { key: HISTORY_OPTION }))}
  <${History} />
  ${section(T.labels.holds, buttons(["holdAdd"]))}
  <${List} path="/holds" of="holds" label=${T.labels.holds} words="hold list" pageBy="hold"
    select=${{ key: ({ name }) => name, actions: ["holdRelease"] }} empty=${emptyState(...T.empty.holds)} columns=${{
      name: null, path: null, since, by: null, reason: null,
      actions: (_, row) => buttons(["holdRelease"], row, row.name),
    }} />
  ${section(T.labels.keepers, buttons(["keepersSet"]))}
  <${List} path="/retention/keepers" of="keepers" label=${T.labels.keepers} words="retention keepers"
    empty=${emptyState(...T.empty.keepers)} columns=${{ name: null, counts: null }} />
  <h2>${T.requests}</h2>
  <${List} path="/retention/requests" of="requests" label=${T.requests} words="retention requests"
    select=${{ key: ({ id }) => id, about: ({ what }) => what, actions: ["requestCancel"] }}
    empty=${emptyState(...T.empty.requests)}
    columns=${{ what: null, by: null, since, actions: (_, row) => buttons(["requestCancel"], row, row.what) }} />`;
