// The dialogs that change a folder. Each gets the `useFolder`, and reloads it.

import { api } from "../api.js";
import { FormDialog } from "../dialog.js";
import { Field } from "../fields.js";
import { readersNotice, useReaders } from "../links/readers.js";
import { child, lastSegment, nameOf, parentOf, segmentFor } from "../paths.js";
import { number } from "../shared/format.js";
import { counted } from "../shared/phrases.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { errorNotice, icon, iconButton, loading, text, toast } from "../widgets.js";
import { fileUrl, filtered, loadFolder, sorted } from "./listing.js";
import { useDeletion } from "./retention.js";

const PARALLEL_REQUESTS = 3;
const MAX_LISTED_FAILURES = 5;
const MAX_LISTED_FOLDERS = 200;

export const described = (entries) => (entries.length === 1 ? `“${entries[0].name}”` : counted(entries.length, "item"));
const move = (from, to) => api("POST", `${fileUrl("", from)}?action=move&to=${to}`);

export function NewFolderDialog({ folder, onClose }) {
  async function create({ name }) {
    await api("POST", `${fileUrl("", child(folder.path, segmentFor(name.trim())))}?action=mkdir`);
    folder.reload();
    toast(`Created “${name.trim()}”.`);
  }
  return html`
    <${FormDialog} title="New folder" submit="Create" onSubmit=${create} onClose=${onClose}>
      <${Field} name="name" label="Name" required autocomplete="off" />
    <//>`;
}

export function RenameDialog({ folder, entry, onClose }) {
  const box = useRef();
  useEffect(() => {
    const dot = entry.type === "file" ? entry.name.lastIndexOf(".") : -1;
    const input = box.current.querySelector("input");
    if (input.value === entry.name) input.setSelectionRange(0, dot > 0 ? dot : entry.name.length);
  }, []);
  async function rename({ name }) {
    if (name === entry.name) return;
    await move(entry.path, child(folder.path, segmentFor(name.trim())));
    folder.reload();
    toast(`Renamed to “${name.trim()}”.`);
  }
  return html`
    <${FormDialog} title="Rename ${described([entry])}" submit="Rename" onSubmit=${rename} onClose=${onClose}>
      <div ref=${box}><${Field} name="name" label="New name" value=${entry.name} required autocomplete="off" /></div>
    <//>`;
}

/**
 * Applies a request to many entries. `run(request, done)` returns whether all have succeeded, and then shows the
 * message `done()`. Another `run` repeats only the others. Closing the dialog stops after the requests in progress.
 */
export function useBatch(folder, entries) {
  const [batch] = useState({ left: new Set(entries), isStopped: false });
  const [{ isRunning, failures = [] }, setState] = useState({});
  useLayoutEffect(() => () => void (batch.isStopped = true), []); // useEffect would stop only after the next paint

  async function run(request, done) {
    const [queue, failed] = [[...batch.left].values(), []];
    let isUnreachable = false;
    async function work() {
      for (const entry of queue) {
        if (batch.isStopped || isUnreachable) return;
        setState({ isRunning: true });
        try {
          await request(entry);
          batch.left.delete(entry);
        } catch (error) {
          failed.push({ entry, error });
          isUnreachable ||= [0, 401, 503].includes(error.status);
        }
      }
    }
    await Promise.all(Array.from({ length: PARALLEL_REQUESTS }, work));
    folder.reload();
    setState({ failures: failed });
    if (!batch.left.size) toast(done());
    return !batch.left.size && !batch.isStopped;
  }

  const progress = `${number(entries.length - batch.left.size)} of ${number(entries.length)} done`;
  const status = html`
    ${entries.length > 1 && (isRunning || failures.length > 0) && html`
      <progress aria-label="Progress" max=${entries.length} value=${entries.length - batch.left.size} />
      <p class="note">${progress}</p>`}
    ${failures.length > 0 && html`
      <div role="alert" class="notice bad">
        ${failures.slice(0, MAX_LISTED_FAILURES).map(({ entry, error }) => html`
          <p><strong>${text(entry.name)}</strong>: ${text(error.message)}</p>`)}
        ${failures.length > MAX_LISTED_FAILURES && html`
          <p>${number(failures.length - MAX_LISTED_FAILURES)} more failed.</p>`}
      </div>`}`;
  return { run, status, hasFailed: failures.length > 0 };
}

export function DeleteDialog({ folder, entries, onClose }) {
  const { run, status } = useBatch(folder, entries);
  const remove = ({ path, type }) => api("DELETE", fileUrl("", path) + (type === "directory" ? "?recursive" : ""));
  const where = entries.length === 1 && entries[0].type !== "link" ? entries[0].path : folder.path;
  const { message, ...button } = useDeletion(where, entries);
  return html`
    <${FormDialog} title="Delete ${described(entries)}?" danger ...${button} onClose=${onClose}
      onSubmit=${() => run(remove, () => `Deleted ${described(entries)}.`)}>
      <p role="status">${message}</p>
      ${status}
    <//>`;
}

/** Lists the folders in `path`, except those in the Set `excluded`. `onOpen(path)` goes to another folder. */
function FolderPicker({ path, rootName, listing, excluded, onOpen }) {
  const [filter, setFilter] = useState("");
  const heading = useRef();
  useLayoutEffect(() => {
    setFilter("");
    heading.current.focus();
  }, [path]);
  const entries = listing.value?.entries;
  const isOffered = (entry) => entry.type === "directory" && !excluded.has(entry.path);
  const folders = useMemo(() => sorted((entries ?? []).filter(isOffered), { key: "name" }), [entries]);
  const shown = filtered(folders, filter);
  return html`
    <div class="folder-picker">
      <div class="picker-head">
        ${path !== "/" && iconButton("ascending", "Go to the folder above", () => onOpen(parentOf(path)))}
        <h3 ref=${heading} tabindex="-1">${text(path === "/" ? rootName : nameOf(path))}</h3>
        ${folders.length > MAX_LISTED_FOLDERS && html`
          <input type="search" aria-label="Filter folders by name" placeholder="Filter by name" value=${filter}
            onInput=${(event) => setFilter(event.target.value)}
            onKeyDown=${(event) => event.key === "Enter" && event.preventDefault()} />`}
      </div>
      <div class="picker-body">
        ${errorNotice(listing.error) ?? (!listing.value && loading())}
        ${shown.slice(0, MAX_LISTED_FOLDERS).map((entry) => html`
          <button type="button" key=${entry.path} class="entry is-directory" onClick=${() => onOpen(entry.path)}>
            ${icon("dir")}${text(entry.name)}
          </button>`)}
        ${shown.length > MAX_LISTED_FOLDERS && html`<p class="note">Use the filter to find more folders.</p>`}
        ${entries && !shown.length && html`<p class="note">No folders here.</p>`}
      </div>
    </div>`;
}

/** Asks for the folder that is to receive the files of a request. */
export function ChooseFolderDialog({ start, onChosen, onClose }) {
  const [path, setPath] = useState(start);
  const listing = useLoaded(path, (report, signal) => loadFolder("", path, report, signal));
  const mayWrite = listing.value?.rights.includes("write");
  return html`
    <${FormDialog} title="Choose a folder" submit="Use this folder" disabled=${!mayWrite}
      onSubmit=${() => onChosen(path)} onClose=${onClose}>
      <${FolderPicker} path=${path} rootName="Files" listing=${listing} excluded=${new Set()} onOpen=${setPath} />
      ${mayWrite === false && html`<p class="note">You cannot store files in this folder.</p>`}
    <//>`;
}

/** `isPrivate` says that the entries leave private storage, so the user is told who can read their new folder. */
export function MoveDialog({ folder, entries, rootName, isPrivate, onClose }) {
  const [path, setPath] = useState(isPrivate ? "/" : folder.path);
  const readers = useReaders(isPrivate && path);
  const listing = useLoaded(path, (report, signal) => loadFolder("", path, report, signal));
  const excluded = useMemo(() => new Set(entries.map((entry) => entry.path)), []);
  const { run, status } = useBatch(folder, entries);
  const submit = () => run((entry) => move(entry.path, child(path, lastSegment(entry.path))),
    () => `Moved ${described(entries)} to “${path === "/" ? rootName : nameOf(path)}”.`);
  return html`
    <${FormDialog} title="Move ${described(entries)}" submit="Move here" onSubmit=${submit} onClose=${onClose}
      disabled=${path === folder.path || !listing.value || readers.isLoading}>
      <${FolderPicker} path=${path} rootName=${rootName} listing=${listing} excluded=${excluded} onOpen=${setPath} />
      ${readersNotice(readers)}
      ${status}
    <//>`;
}
