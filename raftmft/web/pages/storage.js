// The Active uploads and Storage health pages.

import { useLoaded } from "../api.js";
import { survey } from "../jobs.js";
import { html } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import {
  badge, buttons, emptyState, facts, href, link, List, Loaded, pageActions, PagedTable, when,
} from "../widgets.js";

const names = (all) => all.join(", ");

export const Uploads = ({ query: { after } }) => html`
  <${List} path="/uploads" of="uploads" query=${{ after }} pagedBy="id" label=${T.pages.uploads}
    words="file list --uploading" primary=${["path"]} open=${({ user }) => href("user", { name: user })}
    empty=${emptyState(...T.empty.uploads, html`<a class="button" href=${href("files")}>${T.files.browse}</a>`)}
    columns=${{
      user: (name) => link(name, "user", { name }),
      path: null,
      saved_bytes: (bytes) => (bytes === null ? T.unknown : size(bytes)),
      session: String,
    }} />`;

export function Health() {
  const found = (key) => (_, { now, last }) => (now?.[key] ?? 0) + (last?.[key] ?? 0);
  const progress = ({ done_bytes, all_bytes }) => done_bytes / Math.max(1, all_bytes);
  const isFile = ({ kind }) => kind === "file" || kind === "partial";
  const show = ({ lacking, count, silent }) => html`
    ${count > lacking.length && html`<p>${T.firstOf(lacking.length, count)}</p>`}
    ${silent.length > 0 && facts({ silent: names(silent) })}
    <${PagedTable} label=${T.lacking} rows=${lacking} empty=${emptyState(...T.empty.lacking)}
      open=${(row) => isFile(row) && href("file", { path: `/${row.user}${row.path}` })} columns=${{
        path: (path, row) => `/${row.user}${path}${isFile(row) ? "" : ` (${row.what})`}`,
        health: badge,
        size,
        missing_on: names,
        actions: (_, { kind, health, id }) => health === "lost" && (kind === "version" || kind === "trash")
          && buttons(["versionDrop"], { version: id }, T.files.version(id)),
      }} />`;
  return html`
    ${pageActions(buttons(["checkFiles", "scrub"]))}
    <h2>${T.lacking}</h2>
    <${Loaded} state=${useLoaded("lacking", (_, signal) => survey(true, () => {}, signal))} show=${show}
      words="file list --damaged" />
    <h2>${T.scrubs}</h2>
    <${List} path="/scrub" of="members" label=${T.scrubs} words="scrub" sortBy=${{ done_bytes: progress }} columns=${{
      name: (name) => link(name, "member", { name }),
      state: badge,
      done_bytes: (_, member) => T.percent(progress(member)),
      last: (last) => when(last?.ended),
      bad: found("bad"),
      repaired: found("repaired"),
      missing: null,
    }} />
    <h2>${T.gc}</h2>
    ${buttons(["gcAudit", "gcCancel", "gcRebuild"])}
    <${List} path="/gc" of="members" label=${T.gc} words="gc status" columns=${{
      name: (name) => link(name, "member", { name }),
      state: badge,
      queued: null,
      deleted_bytes: size,
      audited: (time) => when(time),
      disagreements: null,
      problem: null,
    }} />`;
}
