// Puts the server's errors into plain words. Its own messages are written for programs and administrators.

import { withoutStorage } from "./paths.js";
import { size } from "./shared/format.js";
import { sentence } from "./shared/phrases.js";

const UNAVAILABLE = "The server is temporarily unavailable.";
const UNKNOWN_REQUEST = "The server does not support this request. If it is being upgraded, try again later.";

/** `[code, pattern, text]`: the first line whose code and pattern match an error gives its text. */
const TEXTS = [
  ["exists", /exists$|^the target exists/, "A file or folder with this name already exists."],
  ["not_found", /is not a directory$/, "A file has the name of one of the folders in this path."],
  ["permission", /^no grant gives|^the user is read-only/, "You do not have permission to do this here."],
  ["retention", /legal hold/, "This file is under a legal hold, so it cannot be changed or deleted."],
  ["retention", /write-once/, "Files in this folder cannot be changed or deleted."],
  ["quota", /^the quota .* (\d+) bytes are needed and (\d+) are free(?:; unfinished uploads hold (\d+))?/,
    (needed, free, held) => `There is not enough space: ${size(needed)} is needed, and ${size(free)} is free.${
      held ? ` Unfinished uploads use ${size(held)}; you can discard yours on the Storage page.` : ""}`],
  ["quota", /^the recipient .* (\d+) bytes are needed and (\d+) are free/, (needed, free) =>
    `The recipient has no space for this file: ${size(needed)} is needed, and ${size(free)} is free.`],
  ["quota", /^the quota of (\d+) bytes/, (bytes) => `There is not enough space. The quota is ${size(bytes)}.`],
  ["too_large", /link has space for at most (\d+) bytes$/, (bytes) =>
    (bytes ? `The file is too large. This link has space for ${size(bytes)} more.` : "This link accepts no more files.")],
  ["too_large", /at most (\d+) bytes$/, (bytes) => `The file is too large. The limit is ${size(bytes)}.`],
  ["not_found", /^there is nothing at this address/, UNKNOWN_REQUEST],
  ["method_not_allowed", /^the methods at this address/, UNKNOWN_REQUEST],
  ["login_refused", /^this address is banned after .* in (.+), or .* of (\S+)$/,
    "There were too many failed sign-ins from your network ($2), so signing in from it is blocked. "
    + "Try again in $1, or ask an administrator. People who are already signed in can continue to work."],
  ["unavailable", /no quorum/, UNAVAILABLE],
  ["outcome_unknown", /^/, "The server did not confirm the change. Check whether it was made."],
];

/** Returns the text for a failed response. `error` and `code` are missing if the response came from a proxy. */
export function messageOf(status, { error, code }) {
  if (typeof error !== "string" || !error) {
    return status >= 502 ? UNAVAILABLE : `The server refused the request (status ${status}).`;
  }
  for (const [known, pattern, text] of TEXTS) {
    const match = code === known && error.match(pattern);
    if (!match) continue;
    return typeof text === "string" ? match[0].replace(pattern, text) : text(...match.slice(1).map(Number));
  }
  const shown = withoutStorage(error);
  return /^\S*[./]/.test(shown) ? shown : sentence(shown); // a file name keeps its case
}
