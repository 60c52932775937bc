// Remembers unfinished uploads, so that choosing the same file again continues its upload after a reload.
//
// The browser's storage contains no names and no link tokens. A key is a hash of the user or link, the destination and
// the file, and its value is the upload's id. Signing out removes all of them, and the server accepts an id only from
// the user or link that created it.
//
// The key only samples the file. The value therefore also has a prefix (content.js) that covers every byte that may
// have been sent, and only a file with that prefix continues the upload. All tabs share the storage, so an item must
// claim a key first.

import { digestOf } from "./content.js";
import { SMALL_FILE_BYTES } from "./transfer.js";

const PREFIX = "upload:";
const SAMPLE_BYTES = 65_536;
const MAX_AGE_MS = 7 * 86_400_000;

/** Storage can be disabled or full. Uploads then work, but start again after a reload. */
function tolerant(work) {
  try {
    return work();
  } catch {
    return null;
  }
}

const storedKeys = () => Object.keys(localStorage).filter((key) => key.startsWith(PREFIX));
const stored = (key) => tolerant(() => JSON.parse(localStorage.getItem(key)));

/** Returns the key of an upload, or null for a file that takes a single request. */
export async function keyOf(owner, path, file) {
  if (file.size < SMALL_FILE_BYTES) return null;
  return PREFIX + await digestOf([JSON.stringify([owner, path, file.size, file.lastModified]),
                                  file.slice(0, SAMPLE_BYTES), file.slice(-SAMPLE_BYTES)]);
}

/** Resolves to a function that releases the key, or to null if another item has it, in any tab. */
export const claim = (key) => new Promise((resolve, reject) => {
  const keep = (lock) => (lock ? new Promise((release) => resolve(release)) : resolve(null));
  navigator.locks.request(key, { ifAvailable: true }, keep).catch(reject);
}).catch(() => null);

/** Returns `{id, prefix}`, or null. */
export const recall = (key) => key && stored(key);

export function remember({ key, id, prefix }) {
  forget(key); // if the storage is full, a shorter prefix must not stay
  if (key) tolerant(() => localStorage.setItem(key, JSON.stringify({ id, prefix, time: Date.now() })));
}

export const forget = (key) => key && tolerant(() => localStorage.removeItem(key));
export const forgetAll = () => tolerant(() => storedKeys().forEach(forget));

/** The number of files that this tab has not sent. A phone discards a page without the warning that a reload gets. */
export const recallUnsent = () => Number(tolerant(() => sessionStorage.getItem("unsent")));
export const rememberUnsent = (count) => tolerant(() => sessionStorage.setItem("unsent", count));

tolerant(() => storedKeys().filter((key) => !(Date.now() - stored(key)?.time < MAX_AGE_MS)).forEach(forget));
