// The search form above a list, and its field for a time range.

import { Input, valuesOf } from "../forms/input.js";
import { html, Panel, useContext, useId, useLayoutEffect, useRef, useState } from "../preact.js";
import { localTime, offset } from "../shared/format.js";
import { T } from "../texts.js";
import { here, place } from "./place.js";

const HOUR_MS = 3_600_000;
const midnight = (now, daysAgo) => new Date(now.getFullYear(), now.getMonth(), now.getDate() - daysAgo);
const lastHours = (hours) => (now) => [new Date(now - hours * HOUR_MS)];
/** Each preset returns its start and, unless it lasts until now, its end. Days are those of the browser's time zone. */
const PRESETS = {
  "1h": lastHours(1),
  "24h": lastHours(24),
  today: (now) => [midnight(now, 0)],
  yesterday: (now) => [midnight(now, 1), midnight(now, 0)],
  "7d": lastHours(7 * 24),
  "30d": lastHours(30 * 24),
};

/** A search form. Its fields become the page's query, so that a search can be bookmarked and shared. */
export function Filter({ label, children }) {
  const { reload } = useContext(Panel);
  const form = useRef();
  useLayoutEffect(() => form.current.reset(), [location.hash]); // show the filter that is in effect
  const submit = (event) => {
    event.preventDefault();
    const given = Object.entries(valuesOf(event.target)).filter(([, value]) => value); // omits unchecked boxes
    const wanted = here({ ...Object.fromEntries(given), sort: place().query.sort });
    if (wanted === location.hash) reload();
    location.hash = wanted;
  };
  return html`
    <form ref=${form} role="search" class="filter" aria-label=${label} onSubmit=${submit}>
      ${children}<button>${T.search}</button>
    </form>`;
}

let anchor = {};

/** Makes the presets count from the present again. Otherwise they stay fixed, so that rendering causes no requests. */
export const renewTimeRange = () => (anchor = {});

/** Returns `{since, until}` as ISO times for a query with a `range`, or with `since` and `until`. Both are optional. */
export function timeRange({ range, since, until }) {
  if (anchor.hash !== location.hash) anchor = { hash: location.hash, now: new Date() };
  const ends = Object.hasOwn(PRESETS, range) ? PRESETS[range](anchor.now) : [since, until];
  const [start, end] = ends.map((time) => (time ? new Date(time).toJSON() ?? time : undefined));
  return { since: start, until: end };
}

/** A field of a `Filter`: a preset, or a custom range. */
export function TimeRange({ query = place().query }) {
  const id = useId();
  const inEffect = Object.hasOwn(PRESETS, query.range) ? query.range : query.since || query.until ? "custom" : "";
  const [chosen, choose] = useState(inEffect);
  useLayoutEffect(() => choose(inEffect), [location.hash]);
  const current = timeRange(query);
  const end = (name) => html`
    <${Input} name=${name} type="datetime-local" label="${T.labels[name]} (${offset()})" hint=${null}
      value=${Date.parse(current[name]) ? localTime(current[name]).slice(0, 16) : ""} />`;
  return html`
    <div class="field">
      <label for=${id}>${T.lists.timeRange}</label>
      <select id=${id} name="range" onChange=${(event) => choose(event.target.value)}>
        ${["", ...Object.keys(PRESETS), "custom"].map((range) => html`
          <option value=${range} defaultSelected=${range === inEffect}>${T.lists.ranges[range]}</option>`)}
      </select>
    </div>
    ${chosen === "custom" && [end("since"), end("until")]}`;
}
