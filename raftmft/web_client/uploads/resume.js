// Remembers unfinished uploads, so that choosing the same file again continues its upload after a reload.
//
// The browser's storage contains no names and no link tokens. A key is a hash of the user or link, the destination and
// the file, and its value is the upload's id. Signing out removes all of them, and the server accepts an id only from
// the user or link that created it.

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
  const parts = [JSON.stringify([owner, path, file.size, file.lastModified]),
                 file.slice(0, SAMPLE_BYTES), file.slice(-SAMPLE_BYTES)];
  const hash = await crypto.subtle.digest("SHA-256", await new Blob(parts).arrayBuffer());
  return PREFIX + btoa(String.fromCharCode(...new Uint8Array(hash)));
}

export const recall = (key) => (key && stored(key)?.id) ?? null;
export const remember = (key, id) =>
  key && tolerant(() => localStorage.setItem(key, JSON.stringify({ id, time: Date.now() })));
export const forget = (key) => key && tolerant(() => localStorage.removeItem(key));
export const forgetAll = () => tolerant(() => storedKeys().forEach(forget));

tolerant(() => storedKeys().filter((key) => !(Date.now() - stored(key)?.time < MAX_AGE_MS)).forEach(forget));
