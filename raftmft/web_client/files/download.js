// Downloads. The browser's download manager performs them, so a page never keeps a file in memory.

import { encoded, lastSegment, shownPath } from "../paths.js";
import { fileUrl, stat } from "./listing.js";

/** Proxies commonly accept a request line of 8 KiB. */
const MAX_URL_LENGTH = 6000;

export function download(url) {
  Object.assign(document.createElement("a"), { href: url, download: "" }).click();
}

/** A page does not see why a download has failed. If the sign-in has ended, this request shows the sign-in page. */
const checkSignIn = (base) => stat(base, "/").catch(() => {});

/** The check leaves an idle connection. With an untrusted certificate, Chromium cannot open one for a download. */
async function checkAndDownload(base, url) {
  await checkSignIn(base);
  download(url);
}

/** Returns the attributes of a link that downloads a file, and then calls `onDownload`. */
export function downloadLink(base, href, onDownload) {
  function onClick(event) {
    event.preventDefault();
    checkAndDownload(base, href).then(onDownload);
  }
  return { href, download: "", onClick };
}

/** Sends a form from a new tab, which closes when the download begins. Uploads continue in this tab. */
function post(action, names) {
  const form = document.createElement("form");
  Object.assign(form, { method: "post", action, target: "_blank", hidden: true });
  for (const value of names) {
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name: "name", value }));
  }
  document.body.append(form);
  form.submit();
  form.remove();
}

/** Downloads one file as it is, and anything else as a zip file. Without `entries`, that is the whole directory. */
export async function downloadEntries(base, directory, entries = []) {
  if (entries.length === 1 && entries[0].type === "file") return checkAndDownload(base, fileUrl(base, entries[0].path));
  const segments = entries.map(({ path }) => lastSegment(path));
  const urlWith = (some) => `${base}/zip?dir=${directory}${some.map((segment) => `&name=${segment}`).join("")}`;
  if (urlWith(segments).length <= MAX_URL_LENGTH) return checkAndDownload(base, urlWith(segments));
  // A form sends only UTF-8, and changes line breaks. The few names that it would damage stay in the address.
  const fitsForm = (segment) => encoded(shownPath(segment)) === segment && !/%0[AD]/.test(segment);
  post(urlWith(segments.filter((segment) => !fitsForm(segment))), segments.filter(fitsForm).map(shownPath));
  await checkSignIn(base); // afterward, because browsers open a tab only right after a click
}
