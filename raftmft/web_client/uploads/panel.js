// Shows the upload queue: below an upload area, or in a panel in the corner of every page.

import { useEvent } from "../api.js";
import { shownPath } from "../paths.js";
import { number, size } from "../shared/format.js";
import { counted } from "../shared/phrases.js";
import { html, useLayoutEffect, useRef, useState } from "../shared/preact.js";
import { icon, iconButton, text, when } from "../widgets.js";
import { relativePath, uploads, useUploads } from "./queue.js";

const ROWS_PER_STEP = 20;
/** Rows that need the user come first. A row keeps its place when it is paused, so that its button keeps the focus. */
const RANKS = { conflict: 0, failed: 1, sending: 2, retrying: 2, paused: 2, waiting: 2, done: 3 };
const LOOKS = { conflict: ["warn", "warn"], failed: ["bad", "warn"], done: ["good", "good"], paused: ["idle", "pause"],
                retrying: ["warn", "busy"], sending: ["busy", "upload"], waiting: ["idle", "busy"] };

function summarize(items) {
  const counts = Object.fromEntries(Object.keys(RANKS).map((state) => [state, 0]));
  const ranked = [[], [], [], []];
  let [sent, total] = [0, 0];
  for (const item of items) {
    counts[item.state] += 1;
    ranked[RANKS[item.state]].push(item);
    if (item.state === "failed" || item.state === "conflict") continue;
    sent += item.sent;
    total += item.size;
  }
  ranked[RANKS.done].reverse();
  return { ...counts, active: counts.sending + counts.retrying + counts.waiting, sent, total, ranked };
}

/** The line that screen readers announce. It has no counts that change with every file. */
function headline({ active, sending, retrying, paused, conflict, failed, done }) {
  if (retrying && !sending) return "Reconnecting…";
  if (active && uploads.isHeld()) return "Waiting for access";
  if (active) return "Uploading…";
  if (conflict) return "Waiting for your decision";
  if (paused) return "Paused";
  if (failed) return `${counted(failed, "upload")} failed`;
  return `${counted(done, "upload")} complete`;
}

function statusOf(item) {
  const progress = `${size(item.sent)} of ${size(item.size)}`;
  switch (item.state) {
    case "waiting": return "Waiting";
    case "sending": return item.size && item.sent === item.size ? "Finishing…" : progress;
    case "retrying": return text(`${item.error ?? "The connection was lost."} The upload will continue automatically.`);
    case "paused": return `Paused at ${progress}`;
    case "conflict": return "A file with this name already exists.";
    case "failed": return text(item.error);
    default:
      if (item.wasSentEarlier) return "This file was already sent before the page was left.";
      return html`${item.file ? size(item.size) : "Folder"} · Uploaded ${when(item.finished)}`;
  }
}

function decisions(items, suffix = "") {
  return html`
    <div class="buttons">
      ${items.some((item) => item.mayReplace) && html`
        <button onClick=${() => uploads.replace(items)}>Replace${suffix}</button>`}
      <button onClick=${() => uploads.keepBoth(items)}>Keep ${suffix ? "all" : "both"}</button>
      <button onClick=${() => uploads.remove(items.filter((item) => item.state === "conflict"))}>Skip${suffix}</button>
    </div>`;
}

function row(item) {
  const name = shownPath(relativePath(item));
  const [tone, iconName] = LOOKS[item.state];
  const button = (look, verb, run) => iconButton(look, `${verb} ${name}`, () => run([item]));
  const controls = { paused: ["resume", "Resume", uploads.resume], failed: ["history", "Retry", uploads.retry] };
  const isInProgress = RANKS[item.state] === RANKS.sending;
  return html`
    <li key=${item.number} class=${tone} data-state=${item.state}>
      ${icon(iconName)}
      <div>
        <span class="upload-name" id="upload-${item.number}">${text(name)}</span>
        ${isInProgress && item.sent > 0 && html`
          <progress max=${item.size} value=${item.sent} aria-labelledby="upload-${item.number}" />`}
        <small>${statusOf(item)}</small>
        ${item.state === "conflict" && html`
          <div role="group" aria-labelledby="upload-${item.number}">${decisions([item])}</div>`}
      </div>
      ${(isInProgress || item.state === "failed") && html`
        ${!item.problem && button(...controls[item.state] ?? ["pause", "Pause", uploads.pause])}
        ${button("bad", isInProgress ? "Cancel" : "Dismiss", uploads.remove)}`}
    </li>`;
}

/** The progress of `items`, with their controls. */
export function UploadList({ items, isPanel }) {
  const [limit, setLimit] = useState(ROWS_PER_STEP);
  const [isCollapsed, setCollapsed] = useState(false);
  const heading = useRef();
  const focused = useRef();
  useLayoutEffect(() => { // a button disappears when its upload changes state
    if (!focused.current || focused.current.isConnected) return;
    focused.current = null;
    if (document.activeElement !== document.body) return;
    (heading.current ?? document.querySelector("h1"))?.focus({ preventScroll: true });
  });

  const summary = summarize(items);
  const { active, paused, conflict, failed, done, sent, total, ranked } = summary;
  const isOver = !active && !paused && !conflict;
  const isOpen = !isCollapsed || conflict > 0;
  const rows = ranked.flatMap((group) => group.slice(0, limit)).slice(0, limit);
  const announcement = [
    headline(summary), active && conflict && "Some files already exist.", active && failed && "Some have failed."];
  return html`
    <p role="status" class="visually-hidden">${items.length > 0 && announcement.filter(Boolean).join(" ")}</p>
    ${items.length > 0 && html`
      <section class="uploads ${isPanel ? "panel" : ""}" aria-label="Uploads"
        onfocusin=${(event) => (focused.current = event.target)}>
        <div class="uploads-head">
          <div>
            <h2 ref=${heading} tabindex="-1">${headline(summary)}</h2>
            ${!isOver && total > 0 && html`
              <small>${number(done)} of ${number(items.length)} done · ${size(sent)} of ${size(total)}</small>`}
          </div>
          ${(active > 0 || paused > 0) && (active
            ? iconButton("pause", "Pause all", () => uploads.pause(items))
            : iconButton("resume", "Resume all", () => uploads.resume(items)))}
          ${isOver && failed > 1 && html`
            <button class="quiet" onClick=${() => uploads.retry(items)}>Retry all</button>`}
          ${!isOver && html`
            <button class="quiet" onClick=${() => uploads.remove(items.filter((item) => item.state !== "done"))}>
              Cancel all
            </button>`}
          ${isPanel && !conflict && iconButton(isOpen ? "down" : "up", `${isOpen ? "Hide" : "Show"} the list`,
                                               () => setCollapsed(isOpen))}
          ${isPanel && isOver && iconButton("bad", "Close the uploads", () => uploads.remove(items))}
        </div>
        ${!isOver && total > 0 && items.length > 1 && html`
          <progress max=${total} value=${sent} aria-label="All uploads" />`}
        ${conflict > 1 && html`
          <div class="conflicts warn">
            <p>${number(conflict)} files already exist.</p>${decisions(ranked[RANKS.conflict], " all")}
          </div>`}
        ${isOpen && html`
          <ul tabindex=${isPanel ? 0 : null} aria-label="Files">
            ${rows.map(row)}
            ${items.length > limit && html`
              <li><button class="quiet" onClick=${() => setLimit(limit + ROWS_PER_STEP)}>
                Show more (${number(items.length - limit)})
              </button></li>`}
          </ul>`}
      </section>`}`;
}

/** Reports files that were not uploaded and have no row. */
export function UploadNotice() {
  useUploads();
  return uploads.notice() && html`
    <aside class="upload-notice notice warn" aria-label="Files that were not uploaded">
      <p role="alert">${text(uploads.notice())}</p>
      ${iconButton("bad", "Dismiss the notice", () => uploads.setNotice(null))}
    </aside>`;
}

/** All uploads, except those that an upload area on the page shows. */
export function UploadPanel() {
  const [shownDirectory, setShownDirectory] = useState(null);
  useEvent("uploadarea", ({ detail }) => setShownDirectory(detail));
  const items = useUploads().filter((item) => item.directory !== shownDirectory);
  return html`<${UploadList} items=${items} isPanel />`;
}
