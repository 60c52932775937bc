// The table that all lists use: sorting, a quick filter, rows that open a page, selection, and pagination.

import { html, useRef, useState } from "../preact.js";
import { icon } from "../shared/icons.js";
import { T } from "../texts.js";
import { here, place } from "./place.js";
import { elementIn, filtered, sorted, sortValue, textIn, wrapping } from "./rows.js";
import { useSelection } from "./selection.js";
import { emptyState, shown } from "./values.js";

export const PAGE_ROWS = 50;
const MIN_ROWS_TO_FILTER = 4;
/** The filter of a longer list formats each row object only once, so pass the same objects while they are current. */
const MIN_ROWS_TO_CACHE = 1000;
const STATE_COLUMNS = ["state", "health", "result"];

/**
 * A table of `rows`, named `label`. All other properties except `columns` are optional.
 *
 *   columns   maps each key of T.labels to a formatter `(row[key], row)`, or to null to show the value unchanged
 *   open      `(row) => href`. By default, a row opens the link in its first column, if that column is `name`
 *   select    adds checkboxes and a bar of actions: see selection.js
 *   empty     what to show if there are no rows: see `emptyState`
 *   searched  the rows are the result of a search, so that no rows means no matches
 *   primary   the columns in a row's first line on a phone. Default: the first column and the state
 *   sort      false if `rows` is only one page of a list, or `{keys, order, onSort}` if the node sorts it
 *   order     the initial order: a key, preceded by "-" for descending order. Default: the order of `rows`
 *   sortBy    maps a key to `(row) => value`, for a column that shows a number that is not `row[key]`
 *   filter    whether there is a quick filter. Default: if the table sorts its own rows
 *   tone      `(row) => "bad"` or "warn" marks a row
 *   groups    a list of `{heading, has}`. Each row is shown below the heading for which `has(row)` is true
 *   pageBy    paginates in the browser. `query[pageBy]` is the index of the first row shown
 */
export function Table({
  label, columns, rows, open, select, empty, searched, primary, sort = true, sortBy = {}, filter = sort === true, tone,
  order: firstOrder = "", groups, pageBy,
}) {
  const [ownOrder, setOrder] = useState(firstOrder);
  const [wanted, setWanted] = useState("");
  const [texts] = useState(() => new WeakMap());
  const frame = useRef();
  const keys = Object.keys(columns);
  const dataKeys = keys.filter((key) => key !== "actions");
  const content = (row, key) => (columns[key] ? columns[key](row[key], row) : row[key]);

  const order = sort === true ? ownOrder : sort.order ?? "";
  const [orderKey, isDescending] = [order.replace(/^-/, ""), order.startsWith("-")];
  const textOf = (row) => {
    if (rows.length < MIN_ROWS_TO_CACHE || !texts.has(row)) {
      texts.set(row, dataKeys.map((key) => textIn(shown(content(row, key)))).join("\n"));
    }
    return texts.get(row);
  };
  const valueOf = sortBy[orderKey] ?? ((row) => sortValue(row[orderKey], content(row, orderKey)));
  const found = filter ? filtered(rows, textOf, wanted) : rows;
  const ordered = sort === true && keys.includes(orderKey) ? sorted(found, valueOf, isDescending) : found;
  const asked = Number(place().query[pageBy]);
  const first = asked > 0 && asked < ordered.length ? asked : 0;
  const visible = pageBy ? ordered.slice(first, first + PAGE_ROWS) : ordered;
  const selection = useSelection(select, visible, () => frame.current?.focus());

  const toFirstPage = () => first && location.replace(here({ ...place().query, [pageBy]: null }));
  const sortOn = (key) => {
    (sort.onSort ?? setOrder)(key === orderKey && !isDescending ? `-${key}` : key);
    toFirstPage();
  };
  const filterOn = (event) => {
    setWanted(event.target.value);
    toFirstPage();
  };
  const sortable = sort === true ? (rows.length > 1 ? dataKeys : []) : sort.keys ?? [];
  const leading = primary ?? [keys[0], ...STATE_COLUMNS];
  const heading = (key) => {
    const direction = key === orderKey ? (isDescending ? "descending" : "ascending") : null;
    return html`
      <th scope="col" class=${key} aria-sort=${direction}>
        ${sortable.includes(key) ? html`
          <button type="button" class="sort" onClick=${() => sortOn(key)}>
            ${T.labels[key]}${icon(direction ?? "unsorted")}
          </button>` : T.labels[key]}
      </th>`;
  };
  const line = (row) => {
    const cells = keys.map((key) => content(row, key)).map((value) => (value === "" ? null : shown(value)));
    const target = open ? open(row) : keys[0] === "name" && elementIn(cells[0], "a")?.props.href;
    const isLinked = elementIn(cells[0], "a") || cells.some((cell) => elementIn(cell, "a")?.props.href === target);
    if (target && !isLinked) cells[0] = html`<a href=${target}>${cells[0]}</a>`; // for the keyboard
    return html`
      <tr key=${select?.key(row)} class=${[target && "opens", tone?.(row)].filter(Boolean).join(" ") || null}
        onClick=${target ? (event) => follow(event, target) : null}>
        ${selection.cell(row)}
        ${keys.map((key, at) => html`
          <td class=${key} data-label=${T.labels[key]} data-primary=${leading.includes(key) ? "" : null}
            ...${wrapping(cells[at], key)}>
            ${cells[at]}
          </td>`)}
      </tr>`;
  };
  const body = (group) => visible.some(group.has) && html`
    <tbody>
      <tr class="row-group"><th scope="rowgroup" colspan=${keys.length + (select ? 1 : 0)}>${group.heading}</th></tr>
      ${visible.filter(group.has).map(line)}
    </tbody>`;

  const hasFilter = filter && (rows.length >= MIN_ROWS_TO_FILTER || wanted !== "");
  const nothing = searched || rows.length ? emptyState(T.lists.noMatches, T.lists.changeSearch) : empty ?? T.nothing;
  return html`
    <div class="list" ref=${frame} tabindex="-1">
      ${hasFilter && html`
        <div class="quick-filter">
          ${icon("search")}
          <input type="search" value=${wanted} onInput=${filterOn} placeholder=${T.lists.filter}
            aria-label=${T.lists.filterOf(label)} autocomplete="off" spellcheck=${false} />
          <span aria-live="polite">${T.lists.count(found.length, rows.length)}</span>
        </div>`}
      ${visible.length ? html`
        <div class="table" role="group" aria-label=${label} tabindex="0">
          <table>
            <thead><tr>${selection.heading}${keys.map(heading)}</tr></thead>
            ${groups ? groups.map(body) : html`<tbody>${visible.map(line)}</tbody>`}
          </table>
        </div>` : html`<div class="empty">${icon(searched || rows.length ? "search" : "empty")}${nothing}</div>`}
      ${selection.bar}
    </div>
    ${selection.dialog}
    ${pageBy && pager(pageBy, first + PAGE_ROWS < ordered.length && first + PAGE_ROWS)}`;
}

/** Opens a row's page, unless the click was meant for a control or selected some text. */
function follow(event, target) {
  if (event.target.closest("a, button, input, label, summary, .select") || String(getSelection())) return;
  if (event.ctrlKey || event.metaKey) window.open(target);
  else location.hash = target;
}

/** A table that is paginated in the browser. `query[by]` is the index of the first row shown. */
export const PagedTable = ({ by = "first", ...rest }) => html`<${Table} pageBy=${by} ...${rest} />`;

export const pager = (key, next, { query } = place()) => html`
  <p class="buttons pager">
    ${query[key] && html`<a class="button" href=${here({ ...query, [key]: null })}>${T.firstPage}</a>`}
    ${next ? html`<a class="button" href=${here({ ...query, [key]: next })}>${T.nextPage}</a>` : null}
  </p>`;
