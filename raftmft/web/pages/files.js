// The Files, Active uploads and Storage health pages. They show metadata and chunk locations, never file content.

import { useAnswer, useLoaded } from "../api.js";
import { quoted, size } from "../format.js";
import { survey } from "../jobs.js";
import { html } from "../preact.js";
import { T } from "../texts.js";
import {
  badge, buttons, code, facts, Filter, Input, link, List, Loaded, PAGE_ROWS, pager, Table, text, when, word,
} from "../widgets.js";
import { used } from "./terms.js";

const names = (all) => all.join(", ");
/** A path starts with a user name, or with a colon and the name of a shared folder. */
const isFolder = (owner) => owner?.startsWith(":");

function trail(path) {
  const steps = path.split("/").filter(Boolean);
  const step = (name, at) =>
    at === steps.length - 1 ? text(name) : link(name, "files", { path: `/${steps.slice(0, at + 1).join("/")}` });
  const top = isFolder(steps[0]) ? link(T.pages.folders, "folders") : link(T.homes, "files");
  return html`<p class="trail">${top}${steps.map((name, at) => html` / ${step(name, at)}`)}</p>`;
}

const Homes = ({ query: { text: contains, after } }) => html`
  <${Filter}><${Input} name="text" label=${T.findUser} value=${contains} /><//>
  <${List} path="/users" of="users" query=${{ contains, after }} pagedBy="name" label=${T.homes} words="user list"
    columns=${{ name: (name) => link(name, "files", { path: `/${name}` }), files: null, used_bytes: used }} />`;

export function Files({ query }) {
  const { path, after } = query;
  if (!path) return html`<${Homes} query=${query} />`;
  return html`
    ${trail(path)}
    <${List} path="/files" of="files" query=${{ path, after }} pagedBy="name" label=${T.pages.files}
      words="file list ${quoted(path)}" columns=${{
        file: (_, { name, kind, target }) => (kind === "link" ? html`${text(name)} → ${text(target)}`
          : link(name, kind === "dir" ? "files" : "file", { path: `${path}/${name}` })),
        kind: word,
        size: (bytes, { kind }) => (kind === "file" ? size(bytes) : ""),
        mtime: (mtime) => when(mtime),
      }} />
    <${Partials} path=${path} after=${query.partial} />`;
}

/** Renders nothing if there are no partial uploads. */
function Partials({ path, after }) {
  const state = useAnswer("/partials", { path, after, limit: PAGE_ROWS + 1 });
  const rows = state.value?.partials ?? [];
  if (!rows.length && !after) return null;
  const show = () => html`
    <${Table} label=${T.partials} rows=${rows.slice(0, PAGE_ROWS)} columns=${{
      path: null,
      uploader: (_, { user }) => link(user, "user", { name: user }),
      size: (_, { partial_bytes }) => size(partial_bytes),
      mtime: (mtime) => when(mtime),
      kept_until: (_, { expires }) => when(expires, T.stillUploading),
    }} />
    ${pager("partial", rows.length > PAGE_ROWS && rows[PAGE_ROWS - 1].id)}`;
  return html`
    <h2>${T.partials}</h2>
    <p>${T.aboutPartials}</p>
    <${Loaded} state=${state} show=${show} words="file list --partials ${quoted(path)}" />`;
}

export function File({ query: { path = "", first } }) {
  const next = Number(first ?? 0) + PAGE_ROWS;
  const show = (file) => html`
    ${file.partial && html`<p class="notice">${T.partial}</p>`}
    ${facts({ health: badge(file.health), size: T.exactly(size(file.size), file.size), mtime: when(file.mtime),
      replicas: file.replicas, silent: names(file.silent) || T.none, digest: code(file.digest) || T.unknown })}
    <p class="links">
      ${link(T.pages.audit, "audit", { user: isFolder(file.user) ? null : file.user, text: file.path })}
    </p>
    <h2>${T.copies}</h2>
    <${Table} label=${T.copies} rows=${file.chunks} columns=${{
      number: (number, chunk) => number ?? word(chunk.kind),
      id: code,
      size: (bytes) => (bytes === null ? "" : size(bytes)),
      owners: names,
      holders: names,
    }} />
    ${pager("first", next < file.chunk_count && next)}`;
  return html`
    ${trail(path)}
    <${Loaded} state=${useAnswer("/file", { path, first, limit: PAGE_ROWS })} show=${show}
      words="file show ${quoted(path)}" />`;
}

export const Uploads = ({ query: { after } }) => html`
  <${List} path="/uploads" of="uploads" query=${{ after }} pagedBy="id" label=${T.pages.uploads}
    words="file list --uploading" columns=${{
      user: (name) => link(name, "user", { name }),
      path: null,
      saved_bytes: (bytes) => (bytes === null ? T.unknown : size(bytes)),
      session: String,
    }} />`;

export function Health() {
  const found = (key) => (_, { now, last }) => (now?.[key] ?? 0) + (last?.[key] ?? 0);
  const show = ({ lacking, count, silent }) => html`
    ${count > lacking.length && html`<p>${T.firstOf(lacking.length, count)}</p>`}
    ${silent.length > 0 && facts({ silent: names(silent) })}
    <${Table} label=${T.lacking} rows=${lacking} columns=${{
      path: (path, { user, kind, what }) => (kind === "file" || kind === "partial"
        ? link(`/${user}${path}`, "file", { path: `/${user}${path}` }) : `/${user}${path} (${what})`),
      health: badge,
      size,
      missing_on: names,
    }} />`;
  return html`
    ${buttons(["checkFiles", "scrub"])}
    <h2>${T.lacking}</h2>
    <${Loaded} state=${useLoaded("lacking", (_, signal) => survey(true, () => {}, signal))} show=${show}
      words="file list --damaged" />
    <h2>${T.scrubs}</h2>
    <${List} path="/scrub" of="members" label=${T.scrubs} words="scrub" columns=${{
      name: null,
      state: word,
      done_bytes: (done, member) => T.percent(done / Math.max(1, member.all_bytes)),
      last: (last) => when(last?.ended),
      bad: found("bad"),
      repaired: found("repaired"),
      missing: null,
    }} />`;
}
