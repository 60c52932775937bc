// The Files page of a signed-in user.

import { useEvent } from "../api.js";
import { LinkDialog } from "../links/dialog.js";
import { isWithin, nameOf } from "../paths.js";
import { html, useEffect, useRef, useState } from "../shared/preact.js";
import { useTitle } from "../site.js";
import { DropOverlay, UploadArea, UploadButtons } from "../uploads/area.js";
import { emptyState, icon } from "../widgets.js";
import { DeleteDialog, MoveDialog, NewFolderDialog, RenameDialog } from "./dialogs.js";
import { FolderEntries, FolderHead, folderProblem, placeOf, useFolder } from "./list.js";
import { useHasVersions } from "./retention.js";
import { SearchResults } from "./search.js";
import { VersionsDialog } from "./trash.js";

const ROOT_NAME = "Files";
const RELOAD_MS = 500;
const RELOAD_MS_PER_ENTRY = 0.5;

/** Reloads the folder when uploads arrive in it. A larger folder is reloaded less often. */
function useArrivals(folder) {
  const timer = useRef();
  useEvent("uploaded", ({ detail: path }) => {
    if (timer.current || !(folder.entries || folder.error) || !isWithin(path, folder.path)) return;
    timer.current = setTimeout(() => {
      timer.current = null;
      folder.reload();
    }, RELOAD_MS + (folder.entries?.length ?? 0) * RELOAD_MS_PER_ENTRY);
  });
  useEffect(() => () => clearTimeout(timer.current), []);
}

export function FilesPage(props) {
  const { path, query } = placeOf(location.hash);
  if (!query) return html`<${FolderPage} ...${props} />`;
  return html`<${SearchResults} key="${path}?${query}" path=${path} query=${query} rootName=${ROOT_NAME} />`;
}

function FolderPage({ me, onChanged }) {
  const folder = useFolder("");
  const { path, may } = folder;
  const [dialog, setDialog] = useState();
  useTitle(path === "/" ? ROOT_NAME : nameOf(path));
  useArrivals(folder);
  const hasVersions = useHasVersions(path, me, onChanged);
  useEvent("hashchange", () => setDialog());
  const open = (Dialog, props) => () => setDialog({ Dialog, props });

  function actionsFor(entries) {
    const entry = entries.length === 1 && entries[0];
    const link = (kind, iconName, label) => me.links?.includes(kind)
      && { icon: iconName, label, run: open(LinkDialog, { entries, kind }), isOnlyInMenu: kind === "request" };
    return [
      may("read") && link("share", "share", "Share"),
      entry.type === "directory" && link("request", "empty", "Request files"),
      entry && may("rename") && { icon: "rename", label: "Rename", run: open(RenameDialog, { entry }) },
      may("rename") && { icon: "move", label: "Move", run: open(MoveDialog, { entries, rootName: ROOT_NAME }) },
      entry.type === "file" && may("read") && hasVersions
        && { icon: "history", label: "Versions", run: open(VersionsDialog, { entry }), isOnlyInMenu: true },
      may("delete") && { icon: "trash", label: "Delete", danger: true, run: open(DeleteDialog, { entries }) },
    ].filter(Boolean);
  }

  const target = { base: "", directory: path, mayReplace: may("overwrite"), mayCreateFolders: may("mkdir") };
  const isDropBox = folder.entries === null && may("write");
  const mayUpload = Boolean(folder.entries) && may("write");
  const whenEmpty = emptyState("dir", "This folder is empty", mayUpload && "Drop files here to upload them.");
  return html`
    <${FolderHead} path=${path} rootName=${ROOT_NAME}>
      ${mayUpload && html`<${UploadButtons} target=${target} />`}
      ${folder.entries && may("mkdir") && html`
        <button onClick=${open(NewFolderDialog)}>${icon("newFolder")}New folder</button>`}
    <//>
    ${folder.entries && html`
      <${FolderEntries} key=${path} folder=${folder} actionsFor=${actionsFor} whenEmpty=${whenEmpty} />`}
    ${mayUpload && html`<${DropOverlay} target=${target} name=${path === "/" ? ROOT_NAME : nameOf(path)} />`}
    ${isDropBox && html`
      <p class="intro">You can send files to this folder, but you cannot see what it contains.</p>
      <${UploadArea} key=${path} ...${target} />`}
    ${folder.entries === null && !isDropBox && emptyState("lock", "You cannot see what this folder contains")}
    ${folder.entries === undefined && folderProblem(folder)}
    ${dialog && html`<${dialog.Dialog} folder=${folder} ...${dialog.props} onClose=${() => setDialog()} />`}`;
}
