// Downloads. The browser's download manager performs them, so a page never keeps a file in memory.

import { bytesOf, lastSegment } from "../paths.js";
import { fileUrl } from "./listing.js";

/** Proxies commonly accept a request line of 8 KiB. */
const MAX_URL_LENGTH = 6000;

export function download(url) {
  Object.assign(document.createElement("a"), { href: url, download: "" }).click();
}

/** Sends a form from a new tab. The browser closes that tab when the download begins, and uploads continue in this one. */
function post(action, fields) {
  const form = Object.assign(document.createElement("form"), { method: "post", action, target: "_blank", hidden: true });
  for (const [name, value] of fields) {
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name, value }));
  }
  document.body.append(form);
  form.submit();
  form.remove();
}

/** Downloads one file as it is, and anything else as a zip file. Without `entries`, that is the whole directory. */
export function downloadEntries(base, directory, entries = []) {
  if (entries.length === 1 && entries[0].type === "file") return download(fileUrl(base, entries[0].path));
  const segments = entries.map(({ path }) => lastSegment(path));
  const url = `${base}/zip?dir=${directory}${segments.map((segment) => `&name=${segment}`).join("")}`;
  if (url.length <= MAX_URL_LENGTH) return download(url);
  post(`${base}/zip`, [["dir", bytesOf(directory)], ...segments.map((segment) => ["name", bytesOf(segment)])]);
}
