// Loads the trash, and turns its files into entries for a table.
//
// The server keeps files, not folders, and names the topmost folder of each path that no longer exists. Files below the
// same one were deleted *together* if no pause between them exceeds MAX_PAUSE_MS. They form one entry.

import { api } from "../api.js";
import { grouped } from "../grouping.js";
import { isWithin, nameOf, parentOf, pathFrom, pathOfHref, segmentsOf, shownPath } from "../paths.js";
import { size } from "../shared/format.js";
import { counted } from "../shared/phrases.js";

const PAGE_ITEMS = 1000;
const MAX_PAGES = 40;
const MAX_PAUSE_MS = 60_000;
const DAYS = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });

/** Returns the last content of each deleted file with the number of its `versions`, newest first. */
const filesOf = (items) => [...grouped(items, (item) => item.path).values()]
  .map((copies) => ({ ...copies.find((copy) => !copy.is_version), versions: copies.length }))
  .filter((file) => file.id);

/** Returns the entry of one file, or of the files below the folder `path`. They must be sorted, newest first. */
function entryOf(path, files) {
  const [newest, oldest] = [files[0], files.at(-1)];
  const isFile = path === newest.path;
  const bytes = files.reduce((sum, file) => sum + file.size, 0);
  const count = isFile ? newest.versions > 1 && counted(newest.versions, "version") : counted(files.length, "file");
  const location = shownPath(`Files${parentOf(path)}`).replace(/\/$/, "");
  return {
    type: isFile ? "file" : "directory",
    path: isFile ? path : `${path}?from=${oldest.time}&to=${newest.time}`,
    name: nameOf(path),
    note: [count, `in ${location}`, `expires ${DAYS.format(new Date(oldest.expires))}`].filter(Boolean).join(" · "),
    size: bytes,
    amount: size(bytes),
    modified: newest.deleted,
    files,
  };
}

/** Returns an entry for each deletion in a missing folder. An earlier one is named after what its files share. */
function deletionsIn(folder, files) {
  const deletions = [];
  for (const [at, file] of files.entries()) {
    if (!at || files[at - 1].time - file.time > MAX_PAUSE_MS) deletions.push([]);
    deletions.at(-1).push(file);
  }
  return deletions.map((together, at) => {
    let path = at ? together[0].path : folder;
    for (const file of together) while (!isWithin(file.path, path)) path = parentOf(path);
    return entryOf(path, together);
  });
}

/** Returns the entries in a deleted folder. `place` is the `path` of its entry, or of one below that. */
export function entriesAt(place, files) {
  const [path, query] = place.split("?");
  const [from, to] = ["from", "to"].map((name) => Number(new URLSearchParams(query).get(name)));
  const inside = files.filter((file) => isWithin(parentOf(file.path), path) && from <= file.time && file.time <= to);
  const depth = segmentsOf(path).length + 1;
  const groups = grouped(inside, (file) => pathFrom(segmentsOf(file.path).slice(0, depth)));
  return [...groups].map((group) => entryOf(...group));
}

/** Returns `{files, entries, isComplete}`, and reports the same with `isLoading`. A partly loaded folder is omitted. */
export async function loadTrash(report, signal) {
  const items = [];
  let next = "";
  for (let pages = 1; ; pages++) {
    const page = await api("GET", `/api/trash?limit=${PAGE_ITEMS}&after=${next}`);
    next = page.next;
    const reachedMs = next ? parseInt(next) : -Infinity; // a cursor begins with the server's time of deletion
    items.push(...page.items.map((item) => ({ ...item, name: item.path, path: pathOfHref(item.href),
      folder: pathOfHref(item.deleted_folder ?? item.href), time: Date.parse(item.deleted), reachedMs })));
    // Grouping reads all items, so beyond MAX_PAGES it is repeated only when their number has doubled.
    const isGroupingDue = pages <= MAX_PAGES || Number.isInteger(Math.log2(pages / MAX_PAGES));
    if (next && !signal.aborted && !isGroupingDue) continue;
    const files = filesOf(items.sort((a, b) => b.time - a.time));
    const all = [...grouped(files, (file) => file.folder)].flatMap((group) => deletionsIn(...group));
    const mayGrow = (entry) =>
      next && entry.files[0].deleted_folder && entry.files.at(-1).reachedMs - reachedMs <= MAX_PAUSE_MS;
    const trash = { files, entries: all.filter((entry) => !mayGrow(entry)), isComplete: !next };
    const isInLargeFolder = all.some((entry) => mayGrow(entry) && entry.files.length >= PAGE_ITEMS);
    if (!next || signal.aborted || (pages >= MAX_PAGES && !isInLargeFolder)) return trash;
    report({ ...trash, isLoading: true });
  }
}
