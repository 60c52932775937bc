// The components that pages are built from.

import { ACTIONS, mayDo } from "./actions.js";
import { queryText, useAnswer } from "./api.js";
import { number, plain, time } from "./format.js";
import { Input, valuesOf } from "./forms/input.js";
import { html, Panel, useContext, useLayoutEffect, useRef } from "./preact.js";
import { T } from "./texts.js";

export { Input, valuesOf };

export const PAGE_ROWS = 50;

export const href = (page, query) => `#/${page}${queryText(query)}`;
const here = (query) => href(place().page, query);

/** Returns the page and the query from the URL's fragment. */
export function place() {
  const [, page, query] = location.hash.match(/^#?\/?([^?]*)(.*)$/);
  return { page, query: Object.fromEntries(new URLSearchParams(query)) };
}

export const text = (value) => html`<bdi>${plain(value)}</bdi>`;
export const code = (value) => value && html`<code>${text(value)}</code>`;
export const link = (label, page, query) => html`<a href=${href(page, query)}>${text(label)}</a>`;
export const when = (value, otherwise = T.never) => (value ? html`<time>${time(value)}</time>` : otherwise);
export const word = (value) => T.words[value] ?? value;
export const badge = (value) => html`<span class="badge" data-is=${value}>${word(value)}</span>`;
export const errorNotice = (line) => line && html`<p role="alert" class="notice bad">${text(line)}</p>`;
export const command = (words) => html`<p class="command">${T.sameAs} ${code(`raftmft ${words}`)}</p>`;
export const lines = (label, all) => (all.length
  ? html`<pre class="scrolled" role="group" aria-label=${label} tabindex="0">${all.map(plain).join("\n")}</pre>`
  : T.none);

function shown(value) {
  if (typeof value === "boolean") return value ? T.yes : T.no;
  if (typeof value === "number") return number(value);
  return typeof value === "string" ? text(value) : value;
}

/** `columns` maps each key of T.labels to a formatter `(row[key], row)`, or to null to show the value unchanged. */
export function Table({ label, columns, rows }) {
  if (!rows.length) return html`<p class="empty">${T.nothing}</p>`;
  const keys = Object.keys(columns);
  const cell = (row, key) => shown(columns[key] ? columns[key](row[key], row) : row[key]);
  return html`
    <div class="table" role="group" aria-label=${label} tabindex="0">
      <table>
        <thead><tr>${keys.map((key) => html`<th scope="col" class=${key}>${T.labels[key]}</th>`)}</tr></thead>
        <tbody>
          ${rows.map((row) => html`<tr>${keys.map((key) => html`<td class=${key}>${cell(row, key)}</td>`)}</tr>`)}
        </tbody>
      </table>
    </div>`;
}

/** A table that is paginated in the browser. `query[by]` is the index of the first row shown. */
export function PagedTable({ by = "first", rows, ...rest }) {
  const asked = Number(place().query[by]);
  const first = asked > 0 && asked < rows.length ? asked : 0;
  const next = first + PAGE_ROWS;
  return html`<${Table} rows=${rows.slice(first, next)} ...${rest} />${pager(by, next < rows.length && next)}`;
}

/** A description list. `values` maps keys of T.labels to values. */
export const facts = (values) => html`
  <dl>
    ${Object.entries(values).map(([key, value]) => html`<div><dt>${T.labels[key]}</dt><dd>${shown(value)}</dd></div>`)}
  </dl>`;

/** Shows the result of `useLoaded`, the equivalent command (`words`), and the time of loading. */
export function Loaded({ state, show, words }) {
  const { reload } = useContext(Panel);
  if (!state.time) return html`<p class="empty" aria-busy="true">${T.loading}</p>`;
  return html`
    ${state.error ? errorNotice(state.error) : show(state.value)}
    <div class="below">
      ${command(words)}
      <p>${T.asOf} ${when(state.time)} <button onClick=${reload}>${T.refresh}</button></p>
    </div>`;
}

/** A table of the rows `response[of]` from a route. With `pagedBy`, the node returns the page after `query.after`. */
export function List({ path, of, query = {}, pagedBy, label, columns, words }) {
  const state = useAnswer(path, pagedBy ? { ...query, limit: PAGE_ROWS + 1 } : query);
  const show = ({ [of]: rows }) => html`
    <${Table} label=${label} columns=${columns} rows=${pagedBy ? rows.slice(0, PAGE_ROWS) : rows} />
    ${pagedBy && pager("after", rows.length > PAGE_ROWS && rows[PAGE_ROWS - 1][pagedBy])}`;
  return html`<${Loaded} state=${state} show=${show} words=${words} />`;
}

export const pager = (key, next, { query } = place()) => html`
  <p class="buttons">
    ${query[key] && html`<a class="button" href=${here({ ...query, [key]: null })}>${T.firstPage}</a>`}
    ${next ? html`<a class="button" href=${here({ ...query, [key]: next })}>${T.nextPage}</a>` : null}
  </p>`;

/** Buttons for the actions on `subject` that the role permits. `about` identifies the row for screen readers. */
export const buttons = (names, subject = {}, about = "") => html`<${Buttons} ...${{ names, subject, about }} />`;

function Buttons({ names, subject, about }) {
  const { role, begin } = useContext(Panel);
  return html`
    <div class="buttons">
      ${names.filter((name) => name && mayDo(role, ACTIONS[name].role)).map((name) => html`
        <button class=${ACTIONS[name].confirm && "danger"} onClick=${() => begin({ name, subject, about })}
          aria-label=${about ? `${T.actions[name].label}: ${about}` : null}>${T.actions[name].label}</button>`)}
    </div>`;
}

/** A search form. Its fields become the page's query, so that a search can be bookmarked and shared. */
export function Filter({ children }) {
  const { reload } = useContext(Panel);
  const form = useRef();
  useLayoutEffect(() => form.current.reset(), [location.hash]); // show the filter that is in effect
  const submit = (event) => {
    event.preventDefault();
    const wanted = here(valuesOf(event.target));
    if (wanted === location.hash) reload();
    location.hash = wanted;
  };
  return html`
    <form ref=${form} role="search" class="filter" onSubmit=${submit}>${children}<button>${T.search}</button></form>`;
}
