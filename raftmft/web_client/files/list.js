// A folder: its breadcrumbs, filter, entries and selection. The users' Files page and shared links both show it.

import { useEvent } from "../api.js";
import { Menu } from "../dialog.js";
import { nameOf, normalized, pathFrom, segmentsOf } from "../paths.js";
import { number } from "../shared/format.js";
import { counted } from "../shared/phrases.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, icon, iconButton, loading, text } from "../widgets.js";
import { downloadEntries, downloadLink } from "./download.js";
import { fileUrl, filtered, loadFolder, sorted, stat } from "./listing.js";
import { FileTable } from "./table.js";

const MAX_QUERY_CHARS = 255;

export const folderHref = (path) => `#/files${path === "/" ? "" : path}`;

/** Returns what the address names: a folder's `path`, the `query` of a search, and a `name` to filter the folder by. */
export function placeOf(hash) {
  const [, path = "/", parameters] = hash.match(/^#\/files(\/[^?]*)?(\?.*)?/) ?? [];
  const get = (name) => new URLSearchParams(parameters).get(name)?.trim() ?? "";
  return { path: normalized(path), query: get("q"), name: get("name") };
}

/** Returns the folder that the address names: its `path`, `reload`, and its `error` or the result of `loadFolder`. */
export function useFolder(base) {
  const [hash, setHash] = useState(location.hash);
  useEvent("hashchange", () => setHash(location.hash));
  return useFolderAt(base, placeOf(hash).path);
}

export function useFolderAt(base, path) {
  const { value, error, reload } = useLoaded(base + path, (report, signal) => loadFolder(base, path, report, signal));
  return { base, path, error, reload, ...value, may: (right) => value?.rights.includes(right) ?? false };
}

/**
 * The folder's name as the page's heading, below links to the folders above it, and beside the children.
 * With a `title`, that is the heading, and the folder is the last link.
 */
export function FolderHead({ path, rootName, title, hrefOf = folderHref, children }) {
  const segments = segmentsOf(path);
  const names = [rootName, ...segments.map(nameOf), ...(title ? [title] : [])];
  const heading = useRef();
  useEffect(() => {
    scrollTo(0, 0);
    heading.current.focus();
  }, [path]);
  return html`
    <div class="page-head">
      <div class="place">
        ${names.length > 1 && html`
          <nav aria-label="Folders above"><ol class="crumbs">
            ${names.slice(0, -1).map((name, depth) => html`
              <li><a href=${hrefOf(pathFrom(segments.slice(0, depth)))}>${text(name)}</a></li>`)}
          </ol></nav>`}
        <h1 ref=${heading} tabindex="-1">${text(names.at(-1))}</h1>
      </div>
      <div class="buttons">${children}</div>
    </div>`;
}

/**
 * A field for a part of a name. With a `path`, Enter or a button searches that folder and its subfolders.
 * `onRepeat` is called instead if the address already has this search.
 */
export function SearchField({ path, value, onInput, onRepeat }) {
  const label = path ? "Search by name" : "Filter by name";
  const query = value.trim();
  function search(event) {
    event.preventDefault();
    if (onRepeat && query === placeOf(location.hash).query) onRepeat();
    else if (path) location.assign(folderHref(path) + (query && `?${new URLSearchParams({ q: query })}`));
  }
  return html`
    <form role="search" class="find" onSubmit=${search}>
      <div class="search">
        ${icon("search")}
        <input type="search" aria-label=${label} placeholder=${label} maxlength=${MAX_QUERY_CHARS} value=${value}
          onInput=${(event) => onInput(event.target.value)} />
      </div>
      ${path && query && html`<button>Search subfolders</button>`}
    </form>`;
}

function countText({ entries, isLoading, isComplete }, shown, filter) {
  const all = counted(entries.length, "item");
  const count = filter ? `${number(shown.length)} of ${all}` : all;
  if (isLoading) return `${count}, loading more…`;
  return isComplete ? count : `${count}. There are more than this page can show.`;
}

const pathsOf = (entries) => entries.map((entry) => entry.path);
let lastOrder = { key: "name", isDescending: false };

/**
 * The filter, the selection and the table of a `listing`, which has `entries`, `isLoading` and `isComplete`.
 * `itemsFor(entries)` returns the items of a `Menu`, and `searchPath` is the folder that Enter searches, if any.
 * `name` is the initial filter. The other properties are those of `FileTable`.
 */
export function EntryList({ listing, itemsFor, hasMenus = true, searchPath, name = "", ...table }) {
  const { entries } = listing;
  const [filter, setFilter] = useState(name);
  const [marked, setMarked] = useState(new Set());
  const [menu, setMenu] = useState();
  useEffect(() => { // a later file with the name of a deleted one must not be selected
    setMarked((last) => (last.size ? new Set(pathsOf(entries).filter((each) => last.has(each))) : last));
  }, [entries]);
  const shown = useMemo(() => filtered(entries, filter), [entries, filter]);
  // An action never applies to an entry that the filter hides.
  const chosen = useMemo(() => (marked.size ? shown.filter((entry) => marked.has(entry.path)) : []), [shown, marked]);
  const selected = useMemo(() => new Set(pathsOf(chosen)), [chosen]);

  function select(some, isSelected) {
    const next = new Set(marked);
    for (const entry of some) next[isSelected ? "add" : "delete"](entry.path);
    setMarked(next);
  }

  return html`
    <div class="toolbar">
      <${SearchField} path=${searchPath} value=${filter} onInput=${setFilter} />
      <p role="status" class="note">
        ${chosen.length ? `${number(chosen.length)} selected` : countText(listing, shown, filter)}
      </p>
      ${chosen.length > 0 && html`
        <div class="buttons selection" role="group" aria-label="Actions for the selection">
          ${itemsFor(chosen).filter((item) => !item.isOnlyInMenu).map((item) => html`
            <button key=${item.icon} class=${item.danger ? "danger" : ""} onClick=${item.run}>
              ${icon(item.icon)}<span>${item.label}</span>
            </button>`)}
          ${iconButton("bad", "Clear the selection", () => setMarked(new Set()))}
        </div>`}
    </div>
    ${shown.length ? html`
      <${FileTable} ...${table} entries=${shown} selected=${selected} onSelect=${select}
        onMenu=${hasMenus && ((entry, anchor) => setMenu({ entry, anchor }))} />`
      : emptyState("search", "No name in this folder matches", searchPath && "Press Enter to search the subfolders.")}
    ${menu && html`
      <${Menu} title=${menu.entry.name} anchor=${menu.anchor} items=${itemsFor([menu.entry])}
        onClose=${() => setMenu()} />`}`;
}

/**
 * The entries of a `useFolder`. `actionsFor(entries)` returns the items of a `Menu` that follow Download, and
 * `whenEmpty` is shown in a folder without entries. `onDownload` is called when a download has been started.
 * `hrefOf(path)` returns the address of a subfolder, and `refusalOf(entries)` why they cannot be downloaded, if so.
 */
export function FolderEntries({
  folder, actionsFor = () => [], whenEmpty, onDownload, hrefOf = folderHref, refusalOf = () => null,
}) {
  const { base, path, entries, may } = folder;
  const [order, setOrder] = useState(lastOrder);
  const [error, setError] = useState();
  useLayoutEffect(() => void (lastOrder = order), [order]);
  const all = useMemo(() => sorted(entries, order), [entries, order]);

  function save(some) {
    setError(refusalOf(some));
    if (refusalOf(some)) return;
    const isWhole = some.length > 1 && some.length === entries.length && folder.isComplete;
    downloadEntries(base, path, isWhole ? [] : some).then(onDownload);
  }
  const follow = (entry) => (event) => {
    event.preventDefault();
    stat(base, entry.path).then(({ type }) =>
      (type === "directory" ? location.assign(folderHref(entry.path)) : save([{ ...entry, type }])), setError);
  };
  function linkOf(entry) {
    if (entry.type === "directory") return { href: hrefOf(entry.path) };
    if (entry.type === "link") return { href: folderHref(entry.path), onClick: follow(entry) };
    return may("read") && !refusalOf([entry]) ? downloadLink(base, fileUrl(base, entry.path), onDownload) : null;
  }
  function itemsFor(some) {
    const label = some.length === 1 && some[0].type === "file" ? "Download" : "Download as zip";
    const saving = may("read") ? [{ icon: "download", label, run: () => save(some) }] : [];
    return [...saving, ...actionsFor(some)];
  }

  if (!entries.length) return whenEmpty ?? emptyState("dir", "This folder is empty");
  const canSearch = !base && hrefOf === folderHref; // the files of a link can only be filtered
  return html`
    ${errorNotice(error)}
    <${EntryList} listing=${{ ...folder, entries: all }} order=${order} onOrder=${setOrder} linkOf=${linkOf}
      itemsFor=${itemsFor} hasMenus=${["read", "rename", "delete"].some(may)} searchPath=${canSearch && path}
      name=${placeOf(location.hash).name} />`;
}

/** What a folder shows while it has no entries to show: progress, or why it could not be loaded. */
export function folderProblem({ path, error, reload }) {
  if (!error) return loading();
  if (error.status === 404 && path !== "/") {
    return emptyState("dir", "This folder does not exist", "It may have been moved, renamed or deleted.");
  }
  return html`${errorNotice(error)}<button onClick=${reload}>Try again</button>`;
}

/** A folder that can only be browsed and downloaded. It renders the page's heading. The children follow that. */
export function FileList({ base = "", rootName = "Files", onDownload, refusalOf, children }) {
  const folder = useFolder(base);
  const saveAll = () => downloadEntries(base, folder.path).then(onDownload);
  return html`
    <${FolderHead} path=${folder.path} rootName=${rootName}>
      ${folder.may("read") && folder.entries?.length > 0 && !refusalOf?.(folder.entries) && html`
        <button class="primary" onClick=${saveAll}>${icon("download")}Download all</button>`}
    <//>
    ${children}
    ${folder.leftOut > 0 && html`
      <p role="status" class="notice warn">
        This list omits ${counted(folder.leftOut, "unfinished file")}. Reload the page later, or ask the sender.
      </p>`}
    ${folder.entries && html`
      <${FolderEntries} key=${folder.path} folder=${folder} onDownload=${onDownload} refusalOf=${refusalOf}
        whenEmpty=${folder.leftOut > 0 ? emptyState("dir", "This folder has no finished files") : null} />`}
    ${folder.entries === null && emptyState("lock", "You cannot see what this folder contains")}
    ${folder.entries === undefined && folderProblem(folder)}`;
}
