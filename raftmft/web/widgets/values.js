// How single values are shown: text, links, times, states, commands, and description lists.

import { html } from "../preact.js";
import { number, plain, time } from "../shared/format.js";
import { icon } from "../shared/icons.js";
import { sentence } from "../shared/phrases.js";
import { T } from "../texts.js";
import { href } from "./place.js";

/** The states of each tone. A tone has its own colour and its own symbol. All other states are "idle". */
const TONES = {
  good: ["ok", "alive", "fine", "enabled", "current", "listed", "good", "done", "complete", "delivered", "resolved",
    "met", "arrived", "passed", "applied", "taken"],
  busy: ["pending", "waiting", "running", "next", "scanning", "uploading", "restoring", "reading", "comparing",
    "building", "auditing"],
  warn: ["degraded", "suspect", "filling", "unknown", "incomplete", "retrying", "expired", "late", "draining",
    "leaving", "partial", "paused", "at-risk", "silent", "sweeping", "slow", "behind", "held"],
  bad: ["no-quorum", "blind", "dead", "full", "stalled", "stuck", "lost", "revoked", "damaged", "failed", "refused",
    "interrupted", "missed", "open", "error", "broken"],
};
const toneOf = (state) => Object.keys(TONES).find((tone) => TONES[tone].includes(state)) ?? "idle";

export const text = (value) => html`<bdi>${plain(value)}</bdi>`;
export const code = (value) => value && html`<code>${text(value)}</code>`;
export const link = (label, page, query) => html`<a href=${href(page, query)}>${text(label)}</a>`;
export const word = (value) => T.words[value] ?? value;
export const errorNotice = (line) => line && html`<p role="alert" class="notice bad">${text(line)}</p>`;
export const warningsOf = ({ warnings }) =>
  warnings.map((line) => html`<p class="notice warn">${text(sentence(line))}</p>`);
export const command = (words) => html`<p class="command">${T.sameAs} ${code(`raftmft ${words}`)}</p>`;
export const lines = (label, all) => (all.length
  ? html`<pre class="scrolled" role="group" aria-label=${label} tabindex="0">${all.map(plain).join("\n")}</pre>`
  : T.none);

/** A badge with any label. `tone` is "good", "busy", "warn", "bad" or "idle". */
export const tonedBadge = (tone, label, state) =>
  html`<span class="badge ${tone}" data-is=${state}>${icon(tone)}${label}</span>`;
export const badge = (state) => tonedBadge(toneOf(state), word(state), state);

/** A time in the browser's zone. Tables hide the zone, which the line below each list shows. */
export function when(value, otherwise = T.never) {
  if (!value) return otherwise;
  const [day, clock, zone] = time(value).split(" ");
  return html`
    <time datetime=${new Date(value).toISOString()} title=${time(value)}>${day} ${clock}<span> ${zone}</span></time>`;
}

export function shown(value) {
  if (typeof value === "boolean") return value ? T.yes : T.no;
  if (typeof value === "number") return number(value);
  return typeof value === "string" ? text(value) : value;
}

/** A description list. `values` maps keys of T.labels to values. */
export const facts = (values) => html`
  <dl>
    ${Object.entries(values).map(([key, value]) => html`<div><dt>${T.labels[key]}</dt><dd>${shown(value)}</dd></div>`)}
  </dl>`;

/** The heading of a part of a page, with the buttons that belong to it. */
export const section = (title, controls) => html`<div class="section-head"><h2>${title}</h2>${controls}</div>`;

/** The content of an empty list: what is missing, what to do first, and the buttons or links that do it. */
export const emptyState = (title, advice, controls) => html`
  <strong>${title}</strong>${advice && html`<p>${advice}</p>`}${controls}`;

/** Saves `content` as a file in the browser's downloads. */
export function download(filename, content, type = "text/plain") {
  const url = URL.createObjectURL(new Blob([content], { type }));
  Object.assign(document.createElement("a"), { href: url, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000); // the browser reads it after the click has returned
}
