// Loads, sorts and filters the entries of a folder.

import { api } from "../api.js";
import { child, lastSegment, normalized } from "../paths.js";

const PAGE_ENTRIES = 10_000;
/** Browsers limit the height of a page, to about 370,000 rows in Firefox. */
export const MAX_ENTRIES = 250_000;

const byName = new Intl.Collator(undefined, { numeric: true, sensitivity: "base" }).compare;
const ORDERS = {
  name: () => 0,
  size: (a, b) => (a.type === "directory" && !a.amount ? 0 : a.size - b.size),
  modified: (a, b) => (a.modified > b.modified) - (a.modified < b.modified),
};

export const fileUrl = (base, path) => `${base}/files${path}`;
export const stat = (base, path) => api("GET", `${fileUrl(base, path)}?stat`);

function entryOf(directory, { name, href, type, size, modified, unfinished }) {
  const segment = lastSegment(href);
  const path = /^[\w.~-]+$/.test(segment) ? child(directory, segment) : normalized(child(directory, segment));
  return { name, href, path, type, size, modified, unfinished };
}

/**
 * Returns `{rights, entries, leftOut, isComplete}`. `entries` is null for a folder that the user may not list.
 * `leftOut` counts the unfinished files that a link hides.
 * While more pages are being loaded, it calls `report` with the same object and `isLoading`.
 */
export async function loadFolder(base, path, report, signal) {
  const url = `${fileUrl(base, child(path, ""))}?limit=${PAGE_ENTRIES}`;
  let page;
  try {
    page = await api("GET", url);
  } catch (error) {
    const found = error.status === 403 && await stat(base, path).catch(() => null);
    if (!found || found.rights.includes("list")) throw error;
    return { rights: found.rights, entries: null };
  }
  const { rights } = page;
  let [entries, reported, leftOut] = [[], 0, 0];
  for (;;) {
    entries = entries.concat(page.entries.map((entry) => entryOf(path, entry)));
    leftOut += page.left_out;
    const isComplete = !page.next;
    if (isComplete || entries.length >= MAX_ENTRIES || signal.aborted) return { rights, entries, leftOut, isComplete };
    if (entries.length >= 2 * reported) { // each report costs a sort
      reported = entries.length;
      report({ rights, entries, isLoading: true });
    }
    page = await api("GET", `${url}&after=${encodeURIComponent(page.next)}`);
  }
}

/** Returns the entries in the given order, with folders first unless `isMixed`. */
export function sorted(entries, { key, isDescending }, isMixed = false) {
  const [compare, sign] = [ORDERS[key], isDescending ? -1 : 1];
  const isFirst = (entry) => !isMixed && entry.type === "directory";
  return [...entries].sort((a, b) => isFirst(b) - isFirst(a) || sign * (compare(a, b) || byName(a.name, b.name)));
}

/** Going through upper case makes "ß" equal to "ss", and the dotless i to "i". */
const folded = (name) =>
  name.normalize("NFD").toUpperCase().toLowerCase().replaceAll("ς", "σ").replaceAll("i\u0307", "i").normalize();

/** Returns the expression for a word. A lookahead takes each part between stars once, which prevents backtracking. */
function expressionOf(word) {
  const [first, ...parts] = word.replace(/[\\^$.+()[\]{}|]/g, "\\$&").replaceAll("?", ".").split("*");
  if (!parts.length) return new RegExp(first, "su");
  const middle = parts.slice(0, -1).map((part, at) => `(?=(.*?${part}))\\${at + 1}`);
  return new RegExp(`^${first}${middle.join("")}.*${parts.at(-1)}$`, "su");
}

/** Returns the entries whose names match every word of `filter`, by the rules of text/name_query.py. */
export function filtered(entries, filter) {
  const words = folded(filter).split(/\s+/).filter(Boolean).map(expressionOf);
  if (!words.length) return entries;
  const matches = (entry) => words.every((word) => word.test(entry.folded ??= folded(entry.name)));
  return entries.filter((entry) => matches(entry) || entry.files?.some(matches)); // the trash's entries have files
}
