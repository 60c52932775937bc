// Small parts that all pages use.

import { useEvent } from "./api.js";
import { plain } from "./shared/format.js";
import { icon as sharedIcon } from "./shared/icons.js";
import { html, useEffect, useState } from "./shared/preact.js";

const TOAST_MS = 8000;
const DATES = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const EXACT_DATES = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const ICONS = {
  more: "M2.5 8a.5 .5 0 1 0 0-.01M7.5 8a.5 .5 0 1 0 0-.01M12.5 8a.5 .5 0 1 0 0-.01",
  trash: "M2.5 4h11M6 4v-2h4v2M3.8 4l.7 10h7l.7-10M6.7 6.5v5M9.3 6.5v5",
  rename: "M2.5 13.5l.7-3.2 8-8 2.5 2.5-8 8zM9.7 3.8l2.5 2.5",
  move: "M1.5 3h4.5l1.5 2h7v8h-13zM5.5 9h5M8.7 7.2l1.8 1.8-1.8 1.8",
  newFolder: "M1.5 3h4.5l1.5 2h7v8h-13zM6 9h4M8 7v4",
  share: "M6.5 9.5l3-3M7 4.5l1.3-1.3a3.2 3.2 0 0 1 4.5 4.5l-1.3 1.3M9 11.5l-1.3 1.3a3.2 3.2 0 0 1-4.5-4.5l1.3-1.3",
  send: "M14 2l-12 4.5 5 2.5 2.5 5zM14 2l-7 7",
  storage: "M2 9.5h12v4h-12zM2 9.5l2-7h8l2 7M11 11.5h1",
  pause: "M5.5 3v10M10.5 3v10",
  resume: "M4.5 2.5l8.5 5.5-8.5 5.5z",
  down: "M3.5 6l4.5 4.5 4.5-4.5",
  up: "M3.5 10l4.5-4.5 4.5 4.5",
};

export const icon = (name) => (ICONS[name]
  ? html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${ICONS[name]} /></svg>`
  : sharedIcon(name));

/** Shows untrusted text, such as a file name. Its control characters are escaped, and cannot reorder other text. */
export const text = (value) => html`<bdi>${plain(String(value ?? ""))}</bdi>`;

/** Shows a time in the browser's language and time zone. `isExact` adds the seconds. */
export function when(time, isExact = false) {
  const date = new Date(time ?? NaN);
  const format = isExact ? EXACT_DATES : DATES;
  return Number.isNaN(date.getTime()) ? null : html`<time datetime=${time}>${format.format(date)}</time>`;
}

/** Shows an Error or a message, if there is one. */
export const errorNotice = (error) =>
  (error ? html`<p role="alert" class="notice bad">${text(error.message ?? error)}</p>` : null);

export const emptyState = (iconName, title, explanation) => html`
  <div class="empty">${icon(iconName)}<strong>${title}</strong>${explanation && html`<p>${explanation}</p>`}</div>`;

export const loading = () => html`<p class="loading" aria-busy="true">Loading…</p>`;

export const iconButton = (iconName, label, onClick) => html`
  <button type="button" class="icon-button" aria-label=${plain(label)} title=${plain(label)} onClick=${onClick}>
    ${icon(iconName)}
  </button>`;

/** Shows a short confirmation at the bottom of the window, which screen readers announce. */
export const toast = (message) => dispatchEvent(new CustomEvent("toast", { detail: message }));

export function Toast() {
  const [shown, setShown] = useState();
  useEvent("toast", setShown);
  useEffect(() => {
    const timer = shown && setTimeout(setShown, TOAST_MS);
    return () => clearTimeout(timer);
  }, [shown]);
  return html`<div class="toast" role="status">${shown && html`<p>${text(shown.detail)}</p>`}</div>`;
}
