// Restoring files: the Trash page, and the dialog with the earlier versions of a file.

import { api, useAnswer } from "../api.js";
import { Dialog } from "../dialog.js";
import { useAttempt } from "../fields.js";
import { nameOf, withSuffix } from "../paths.js";
import { number, plain, size } from "../shared/format.js";
import { html, useMemo, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, icon, loading, text, toast, when } from "../widgets.js";
import { SearchField } from "./list.js";
import { fileUrl, filtered } from "./listing.js";

const MAX_TRASH_PAGES = 200;
const MAX_COPY_NUMBER = 20;
const ROWS_PER_STEP = 100;

const tableHead = (...names) => html`
  <thead><tr>
    ${names.map((name) => html`<th>${name}</th>`)}<th><span class="visually-hidden">Actions</span></th>
  </tr></thead>`;

async function loadTrash(report, signal) {
  let [items, next] = [[], null];
  for (let pages = 0; pages < MAX_TRASH_PAGES && !signal.aborted; pages++) {
    const page = await api("GET", `/api/trash?after=${encodeURIComponent(next ?? "")}`);
    items = items.concat(page.items.map((item) => ({ ...item, name: item.path })));
    next = page.next;
    if (!next) break;
    if (items.length) report({ items, isLoading: true });
  }
  return { items, isComplete: !next };
}

/** Restores a file without replacing another. Returns its new path if its own was taken, and otherwise null. */
async function restoreDeleted({ id, href }) {
  for (let number = 1; ; number++) {
    const copy = number === 1 ? null : withSuffix(href.slice(fileUrl("", "").length), number);
    try {
      await api("POST", `/api/trash/${id}/restore${copy ? `?to=${copy}` : ""}`);
      return copy;
    } catch (error) {
      if (error.status !== 409 || number === MAX_COPY_NUMBER) throw error;
    }
  }
}

function TrashRow({ item, onRestored }) {
  const { error, isBusy, attempt } = useAttempt();
  const [, folder, name] = item.path.match(/^(.*)\/([^/]*)$/s);
  const restore = attempt(async () => {
    const copy = await restoreDeleted(item);
    toast(copy ? `Restored as “${nameOf(copy)}”, because another file is named “${name}”.` : `Restored “${name}”.`);
    onRestored();
  });
  return html`
    <tr>
      <th scope="row">${text(name)}<small>in ${text(`Files${folder}`)}</small>${errorNotice(error)}</th>
      <td class="nowrap" data-label="Size">${size(item.size)}</td>
      <td data-label="Deleted">${when(item.deleted)}</td>
      <td data-label="Kept until">${when(item.expires)}</td>
      <td><button aria-label="Restore ${plain(name)}" aria-disabled=${isBusy} onClick=${restore}>Restore</button></td>
    </tr>`;
}

export function TrashPage() {
  const { value, error } = useLoaded("trash", loadTrash);
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(ROWS_PER_STEP);
  const [restored, setRestored] = useState(new Set());
  const items = useMemo(() => (value?.items ?? []).filter(({ id }) => !restored.has(id)), [value, restored]);
  const shown = filtered(items, filter);
  const onRestored = ({ id }) => () => {
    setRestored((last) => new Set(last).add(id));
    document.querySelector("h1")?.focus({ preventScroll: true }); // the button that had the focus disappears
  };
  const table = () => html`
    <div class="toolbar">
      <${SearchField} value=${filter} onInput=${setFilter} />
      <p role="status" class="note">
        ${filter && `${number(shown.length)} of `}${number(items.length)} in the trash${
          value.isLoading ? ", loading more…" : !value.isComplete && ". It contains more than this page can show."}
      </p>
    </div>
    ${shown.length ? html`
      <div class="list"><table class="rows">
        ${tableHead("Name", "Size", "Deleted", "Kept until")}
        <tbody>
          ${shown.slice(0, limit).map((item) => html`
            <${TrashRow} key=${item.id} item=${item} onRestored=${onRestored(item)} />`)}
        </tbody>
      </table></div>` : emptyState("search", "No name matches the filter")}
    ${shown.length > limit && html`
      <p><button onClick=${() => setLimit(limit + ROWS_PER_STEP)}>Show more</button></p>`}`;
  const empty = () => emptyState("trash", "The trash is empty",
    "When you delete a file, you are told whether it goes to the trash.");
  return html`
    <h1 tabindex="-1">Trash</h1>
    <p class="intro">A restored file returns to the folder from which it was deleted.</p>
    ${errorNotice(error) ?? (!value ? loading() : items.length ? table() : empty())}`;
}

export function VersionsDialog({ folder, entry, onClose }) {
  const { value, error } = useAnswer(`/api/versions?path=${entry.path}`);
  const restoring = useAttempt();
  const restore = ({ id }) => restoring.attempt(async () => {
    await api("POST", `/api/versions/${id}/restore`);
    folder.reload();
    toast(`Restored an earlier version of “${entry.name}”.`);
    onClose();
  });
  const table = () => html`
    <div class="list"><table class="rows">
      ${tableHead("Modified", "Size", "Replaced")}
      <tbody>
        <tr>
          <th scope="row">${when(entry.modified)}</th>
          <td class="nowrap" data-label="Size">${size(entry.size)}</td>
          <td colspan="2"><span class="badge good">${icon("good")}Current version</span></td>
        </tr>
        ${value.versions.map((version) => html`
          <tr key=${version.id}>
            <th scope="row" id="version-${version.id}">${when(version.modified)}</th>
            <td class="nowrap" data-label="Size">${size(version.size)}</td>
            <td data-label="Replaced">${when(version.replaced)}</td>
            <td>${folder.may("overwrite") && html`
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
