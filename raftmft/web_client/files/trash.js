// Restoring files: the Trash page, and the dialog with the earlier versions of a file.

import { api, useAnswer } from "../api.js";
import { Dialog } from "../dialog.js";
import { useAttempt } from "../fields.js";
import { nameOf, withSuffix } from "../paths.js";
import { size } from "../shared/format.js";
import { counted } from "../shared/phrases.js";
import { html, useEffect, useMemo, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, icon, loading, toast, when } from "../widgets.js";
import { entriesAt, loadTrash } from "./deleted.js";
import { described, useBatch } from "./dialogs.js";
import { EntryList, FolderHead } from "./list.js";
import { sorted } from "./listing.js";

const MAX_COPY_NUMBER = 20;

/** Restores a file without replacing anything. If the trash has shown its name as taken, it gets the path `copy`. */
async function restoreDeleted(file) {
  for (let number = 1; ; number++) {
    file.copy = number === 1 ? null : withSuffix(file.path, number);
    try {
      return await api("POST", `/api/trash/${file.id}/restore${file.copy ? `?to=${file.copy}` : ""}`);
    } catch (error) {
      if (error.status !== 409 || !file.name_taken || number === MAX_COPY_NUMBER) throw error;
    }
  }
}

function restoredText(entries, files) {
  const copies = files.filter((file) => file.copy);
  if (!copies.length) return `Restored ${described(entries)}.`;
  if (files.length === 1) return `Restored as “${nameOf(copies[0].copy)}”, because its name is taken.`;
  return `Restored ${described(entries)}, and added a number to ${counted(copies.length, "taken name")}.`;
}

/** Begins to restore at once, and stays open only if a part fails. */
function RestoreDialog({ folder, entries, onClose }) {
  const files = useMemo(() => entries.flatMap((entry) => entry.files), []);
  const { run, status, hasFailed } = useBatch(folder, files);
  const restore = async () => await run(restoreDeleted, () => restoredText(entries, files)) && onClose();
  useEffect(() => void restore(), []);
  return html`
    <${Dialog} title="Restore ${described(entries)}" onClose=${onClose}>
      ${status}
      <div class="buttons">
        <button onClick=${() => onClose()}>${hasFailed ? "Close" : "Stop"}</button>
        ${hasFailed && html`<button class="primary" onClick=${restore}>Try again</button>`}
      </div>
    <//>`;
}

export function TrashPage({ rest }) {
  const { value, error, reload } = useLoaded("trash", loadTrash, { reportsReload: true });
  const [order, setOrder] = useState({ key: "modified", isDescending: true });
  const [dialog, setDialog] = useState();
  const [path, query] = rest.split("?");
  const isPending = !value || (value.isLoading && (query || !value.entries.length));
  const entries = useMemo(
    () => (isPending ? [] : sorted(query ? entriesAt(rest, value.files) : value.entries, order, true)),
    [value, rest, order]);
  const open = (Dialog, props) => () => setDialog({ Dialog, props });
  const restore = (entries) => open(RestoreDialog, { entries });
  function showVersions(entry) {
    const onRestore = ({ id }) => restore([{ ...entry, files: [{ ...entry.files[0], id }] }])();
    return open(VersionsDialog, { entry, onRestore });
  }
  const itemsFor = (some) => [
    { icon: "history", label: "Restore", run: restore(some) },
    some.length === 1 && some[0].type === "file"
      && { icon: "list", label: "Versions", run: showVersions(some[0]), isOnlyInMenu: true },
  ].filter(Boolean);
  function linkOf(entry) {
    if (entry.type === "directory") return { href: `#/trash${entry.path}` };
    return { href: "#/trash", onClick: (event) => event.preventDefault() || showVersions(entry)() };
  }
  const list = () => (entries.length || !value.isComplete ? html`
    <${EntryList} key=${rest} listing=${{ ...value, entries }} itemsFor=${itemsFor} linkOf=${linkOf} order=${order}
      onOrder=${setOrder} timeLabel="Deleted" />`
    : emptyState("trash", query ? "Nothing of this folder is in the trash" : "The trash is empty"));
  return html`
    <${FolderHead} path=${query ? path : "/"} rootName="Trash"
      hrefOf=${(above) => (above === "/" ? "#/trash" : `#/trash${above}?${query}`)}>
      ${query && entries.length > 0 && html`
        <button class="primary" onClick=${restore(entries)}>${icon("history")}Restore all</button>`}
    <//>
    <p class="intro">Restored files return to where they were. To undo an overwrite, open Versions in a file's menu.</p>
    ${errorNotice(error) ?? (isPending ? loading() : list())}
    ${dialog && html`<${dialog.Dialog} folder=${{ reload }} ...${dialog.props} onClose=${() => setDialog()} />`}`;
}

/** For a deleted file, `onRestore(version)` is called instead of replacing the current version. */
export function VersionsDialog({ folder, entry, onRestore, onClose }) {
  const { value, error } = useAnswer(`/api/versions?path=${entry.path}`);
  const restoring = useAttempt();
  const restore = (version) => restoring.attempt(async () => {
    if (onRestore) return onRestore(version);
    await api("POST", `/api/versions/${version.id}/restore`);
    folder.reload();
    toast(`Restored an earlier version of “${entry.name}”.`);
    onClose();
  });
  const ended = onRestore ? "Replaced or deleted" : "Replaced";
  const table = () => html`
    <div class="list"><table class="rows">
      <thead><tr>
        <th>Modified</th><th>Size</th><th>${ended}</th><th><span class="visually-hidden">Actions</span></th>
      </tr></thead>
      <tbody>
        ${!onRestore && html`
          <tr>
            <th scope="row">${when(entry.modified, true)}</th>
            <td class="nowrap" data-label="Size">${size(entry.size)}</td>
            <td colspan="2"><span class="badge good">${icon("good")}Current version</span></td>
          </tr>`}
        ${value.versions.map((version) => html`
          <tr key=${version.id}>
            <th scope="row" id="version-${version.id}">${when(version.modified, true)}</th>
            <td class="nowrap" data-label="Size">${size(version.size)}</td>
            <td data-label=${ended}>${when(version.replaced, true)}</td>
            <td>${(onRestore || folder.may("overwrite")) && html`
              <button aria-describedby="version-${version.id}" aria-disabled=${restoring.isBusy}
                onClick=${restore(version)}>Restore</button>`}</td>
          </tr>`)}
      </tbody>
    </table></div>`;
  const none = () => html`<p>This file has no earlier versions.</p>`;
  return html`
    <${Dialog} title="Versions of “${entry.name}”" wide onClose=${onClose}>
      ${errorNotice(error) ?? (!value ? loading() : value.versions.length ? table() : none())}
      ${errorNotice(restoring.error)}
      <div class="buttons"><button onClick=${onClose}>Close</button></div>
    <//>`;
}
