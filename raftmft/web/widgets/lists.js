// Lists that are loaded from the node.

import { useAnswer } from "../api.js";
import { html, Panel, useContext, useRef } from "../preact.js";
import { T } from "../texts.js";
import { here, place } from "./place.js";
import { PAGE_ROWS, pager, Table } from "./table.js";
import { command, errorNotice, when } from "./values.js";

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

/**
 * A table of the rows `response[of]` from a route. It also takes the properties of `Table`.
 *
 * With `pagedBy`, the node returns the page after `query.after`. Such a list is sorted in the browser only if it fits
 * on one page. `sorts` lists the columns that the route can sort by, with its parameters `sort` and `offset`.
 */
export function List({ path, of, query = {}, pagedBy, sorts, words, ...table }) {
  const { sort: order, offset } = sorts ? place().query : {};
  const paging = order ? { after: null, sort: order, offset } : {};
  const state = useAnswer(path, pagedBy ? { ...query, ...paging, limit: PAGE_ROWS + 1 } : query);
  const last = useRef({});
  if (state.time) last.current = { state, order };
  const isResorting = !state.time && last.current.state && last.current.order !== order; // the heading keeps the focus
  const onSort = (sort) => (location.hash = here({ ...place().query, sort, after: null, offset: null }));
  const show = ({ [of]: rows }) => {
    if (!pagedBy) return html`<${Table} rows=${rows} ...${table} />`;
    const hasMore = rows.length > PAGE_ROWS;
    const isWhole = !hasMore && !query.after && !order;
    const next = hasMore && (order ? Number(offset ?? 0) + PAGE_ROWS : rows[PAGE_ROWS - 1][pagedBy]);
    return html`
      <${Table} rows=${rows.slice(0, PAGE_ROWS)} sort=${sorts ? { keys: sorts, order, onSort } : isWhole}
        filter=${isWhole && !("contains" in query)} searched=${!!query.contains} ...${table} />
      ${!sorts && !isWhole && html`<p class="note">${T.lists.tooLongToSort}</p>`}
      ${pager(order ? "offset" : "after", next)}`;
  };
  return html`
    <${Loaded} state=${isResorting ? last.current.state : state} show=${show} words=${words} />
    ${isResorting && html`<span aria-busy="true" />`}`;
}
