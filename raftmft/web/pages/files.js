// The Files and File pages. They show metadata, versions, trash and chunk locations, never file content.

import { useAnswer } from "../api.js";
import { html } from "../preact.js";
import { quoted, size } from "../shared/format.js";
import { T } from "../texts.js";
import {
  badge, buttons, code, emptyState, facts, Filter, href, icon, Input, link, List, Loaded, PAGE_ROWS, pageActions,
  pager, Table, text, when, word,
} from "../widgets.js";
import { Trash, Versions } from "./kept.js";
import { LongList, useLongList } from "./long-list.js";
import { used } from "./terms.js";
import { transfersOf } from "./transfers.js";

const names = (all) => all.join(", ");
/** A path starts with a user name, or with a colon and the name of a shared folder. */
const isFolder = (owner) => owner?.startsWith(":");
const SORTS = { file: "name", kind: "kind", size: "size", mtime: "mtime" };
const RECALLS = { file: ["fileMove", "fileRemove"], dir: ["subtreeMove", "subtreeRemove"] };
const ERASURES = { file: "fileErase", link: "fileErase", dir: "subtreeErase" };

function trail(path) {
  const steps = path.split("/").filter(Boolean);
  const step = (name, at) => (at === steps.length - 1 ? html`<strong>${text(name)}</strong>`
    : link(name, "files", { path: `/${steps.slice(0, at + 1).join("/")}` }));
  return html`
    <p class="trail">
      ${icon(isFolder(steps[0]) ? "dir" : "home")} ${link(T.files.top, "files")}
      ${steps.map((name, at) => html` / ${step(name, at)}`)}
    </p>`;
}

/** `labels` maps each value of `query.view` to the label of its tab. */
const tabs = (page, { path, view = "" }, labels) => html`
  <div class="tabs">
    ${Object.entries(labels).map(([name, label]) => html`
      <a href=${href(page, { path, view: name })} aria-current=${name === view ? "true" : null}>${label}</a>`)}
  </div>`;

/** The top level: all shared folders and all home directories. */
function Trees({ query: { text: contains = "", after } }) {
  const columns = (symbol, prefix) => ({
    name: (name) => [icon(symbol), link(name, "files", { path: prefix + name })],
    files: null,
    used_bytes: used,
    actions: (_, { name }) => html`
      <a class="button" href=${href("files", { path: prefix + name, view: "trash" })}
        aria-label="${T.labels.trash_s}: ${name}">${T.labels.trash_s}</a>`,
  });
  const folders = useLongList("/folders", "folders", ["name", "files", "used_bytes"], "folder_");
  return html`
    <${Filter}><${Input} name="text" label=${T.findUser} value=${contains} /><//>
    <h2>${T.pages.folders}</h2>
    <${LongList} list=${folders} label=${T.pages.folders} words="folder list" filter=${false}
      columns=${columns("dir", "/:")} empty=${emptyState(...T.empty.folders, buttons(["folderAdd"]))} />
    <h2>${T.files.homes}</h2>
    <${List} path="/users" of="users" query=${{ contains, after }} pagedBy="name" label=${T.files.homes}
      words="user list" sorts=${["name", "files", "used_bytes"]} columns=${columns("home", "/")}
      empty=${emptyState(...T.empty.users, buttons(["userAdd"]))} />`;
}

export function Files({ query }) {
  const { path, after, view, text: contains } = query;
  if (view === "symlinks") return html`<${BlockedSymlinks} after=${after} />`;
  if (view === "exposed") return html`<${ExposedDirectories} />`;
  if (!path) return html`<${Trees} query=${query} />`;
  if (/^\/[^/]+:removed:/.test(path)) return html`<h2>${path}</h2><${Trash} key=${path} ...${{ path, after }} />`;
  return html`
    ${pageActions(buttons(["restoreAsOf", "holdAdd"], { path, all: true }))}
    ${trail(path)}
    ${tabs("files", query, { "": T.files.contents, trash: T.labels.trash_s })}
    <${Filter}>
      <input type="hidden" name="path" value=${path} /><input type="hidden" name="view" value=${view ?? ""} />
      <${Input} name="text" label=${view === "trash" ? T.files.findPath : T.findUser} value=${contains} />
    <//>
    ${view === "trash" ? html`<${Trash} key=${path} ...${{ path, contains }} />` : html`
      <${Directory} key=${path} ...${{ path, contains, after }} />
      <${Partials} path=${path} after=${query.partial} />`}`;
}

function Directory({ path, contains, after }) {
  const subject = ({ name }) => ({ path: `${path.replace(/\/$/, "")}/${name}` });
  const open = (entry) => entry.kind !== "link" && href(entry.kind === "dir" ? "files" : "file", subject(entry));
  const actions = ({ kind }) => RECALLS[kind] ?? [];
  const nameOf = (_, entry) => [icon(entry.kind), entry.kind === "link"
    ? html`${text(entry.name)} → ${text(entry.target)}` : html`<a href=${open(entry)}>${text(entry.name)}</a>`];
  return html`
    <${List} path="/files" of="files" query=${{ path, contains, after }} pagedBy="name" sorts=${SORTS} open=${open}
      select=${{ key: ({ name }) => name, actions, subject, fields: ["move_to", "reason"] }}
      label=${T.pages.files} words="file list ${quoted(path)}" empty=${emptyState(...T.empty.directory)} columns=${{
        file: nameOf,
        kind: word,
        size: (bytes, { kind }) => (kind === "file" ? size(bytes) : ""),
        mtime: (mtime) => when(mtime),
        actions: (_, entry) => buttons([...actions(entry), ERASURES[entry.kind]], subject(entry), entry.name),
      }} />`;
}

/** Renders nothing if there are no partial uploads. */
function Partials({ path, after }) {
  const state = useAnswer("/partials", { path, after, limit: PAGE_ROWS + 1 });
  const rows = state.value?.partials ?? [];
  if (!rows.length && !after) return null;
  const show = () => html`
    <${Table} label=${T.partials} rows=${rows.slice(0, PAGE_ROWS)} sort=${!after && rows.length <= PAGE_ROWS}
      sortBy=${{ size: ({ partial_bytes }) => partial_bytes }} columns=${{
      path: null,
      uploader: (_, { user }) => link(user, "user", { name: user }),
      size: (_, { partial_bytes }) => size(partial_bytes),
      mtime: (mtime) => when(mtime),
      kept_until: (_, { expires }) => when(expires, T.stillUploading),
      actions: (_, upload) => buttons(["uploadDiscard"], upload, upload.path),
    }} />
    ${pager("partial", rows.length > PAGE_ROWS && rows[PAGE_ROWS - 1].id)}`;
  return html`
    <h2>${T.partials}</h2>
    <p>${T.aboutPartials}</p>
    <${Loaded} state=${state} show=${show} words="file list --partials ${quoted(path)}" />`;
}

const ExposedDirectories = () => html`
  <h2>${T.exposed.title}</h2>
  <p>${T.exposed.about}</p>
  <${List} path="/exposed-sendings" of="directories" label=${T.exposed.title} words="link exposed"
    empty=${emptyState(T.exposed.none)} columns=${{
      location: (path) => link(path, "files", { path }),
      created_by: (_, { owners }) => text(owners.join(", ") || T.symlinks.removed),
      readable_by: (_, { readers }) => text(readers),
    }} />`;

function BlockedSymlinks({ after }) {
  const words = T.symlinks;
  const show = ({ symlinks, next, scanning }) => html`
    ${scanning && html`<p class="notice">${words.scanning}</p>`}
    <${Table} label=${words.title} rows=${symlinks} sort=${!after && !next} empty=${emptyState(words.none)} columns=${{
      path: (path) => link(path, "files", { path: path.replace(/\/[^/]*$/, "") }),
      points_to: (_, { target }) => text(target),
      creator: (name) => (name ? link(name, "user", { name }) : words.removed),
      reason: (reason) => words.reasons[reason] ?? reason,
    }} />
    ${pager("after", next)}`;
  return html`
    <h2>${words.title}</h2>
    <p>${words.about}</p>
    <${Loaded} state=${useAnswer("/blocked-symlinks", { after, limit: PAGE_ROWS })} show=${show}
      words="file list --blocked-symlinks" />`;
}

export function File({ query }) {
  const { path = "", first, view } = query;
  return html`
    ${trail(path)}
    ${tabs("file", query, { "": T.labels.what, versions: T.labels.versions })}
    ${view === "versions" ? html`<${Versions} path=${path} />` : html`<${Details} path=${path} first=${first} />`}`;
}

function Details({ path, first }) {
  const next = Number(first ?? 0) + PAGE_ROWS;
  const show = (file) => html`
    ${file.partial ? html`<p class="notice">${T.partial}</p>`
      : pageActions(buttons([...RECALLS.file, "fileErase"], { path: `/${file.user}${file.path}` },
        file.path.split("/").at(-1)))}
    ${facts({ health: badge(file.health), size: T.exactly(size(file.size), file.size), mtime: when(file.mtime),
      replicas: file.replicas, silent: names(file.silent) || T.none, digest: code(file.digest) || T.unknown })}
    <p class="links">
      ${link(T.pages.transfers, "transfers", transfersOf(path))}
      ${link(T.pages.audit, "audit", { user: isFolder(file.user) ? null : file.user, text: file.path })}
    </p>
    <h2>${T.copies}</h2>
    <${Table} label=${T.copies} rows=${file.chunks} sort=${file.chunk_count <= PAGE_ROWS}
      empty=${emptyState(...T.empty.chunks)} columns=${{
        number: (number, chunk) => number ?? word(chunk.kind),
        id: code,
        size: (bytes) => (bytes === null ? "" : size(bytes)),
        owners: names,
        holders: names,
      }} />
    ${pager("first", next < file.chunk_count && next)}`;
  const state = useAnswer("/file", { path, first, limit: PAGE_ROWS });
  const kept = useAnswer("/versions", { path, limit: 1 }).value?.versions[0];
  if (state.error && kept && !kept.replaced) {
    return html`
      ${pageActions(buttons(["fileErase"], { path }, path))}
      <p class="notice">${T.recalls.gone}</p><${Versions} path=${path} />`;
  }
  return html`<${Loaded} state=${state} show=${show} words="file show ${quoted(path)}" />`;
}
