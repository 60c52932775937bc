// The table of a folder's entries.
//
// All rows have the same height, so a long table renders only the rows near the visible part of the page, and empty
// rows stand in for the others. The row with the focus is always rendered. Moving the focus, or a screen reader's
// cursor, scrolls the page, which renders further rows; `aria-rowindex` tells the reader where it is.

import { useEvent } from "../api.js";
import { plain, size } from "../shared/format.js";
import { html, useLayoutEffect, useRef, useState } from "../shared/preact.js";
import { icon, iconButton, text, when } from "../widgets.js";

/** A table of up to this many rows is rendered whole, so that the browser can search and print it. */
const MAX_WHOLE_ROWS = 200;
const EXTRA_ROWS = 20;
export const ICONS = { directory: "dir", link: "link", file: "file" };
export const KINDS = { directory: "Folder", link: "Shortcut" };
const UNFINISHED = {
  "temporary-name": ["Unfinished", "Its sender has not given it its final name."],
  open: ["Uploading", "Its sender is writing to it."],
  incomplete: ["Incomplete", "A part of its upload has failed."],
  recent: ["Just arrived", "Its sender may still rename it or append to it."],
};

/** Returns the badge of a file that its sender has not finished. */
export function unfinishedBadge({ unfinished }) {
  const [label, reason] = UNFINISHED[unfinished] ?? [];
  return label && html`<span class="badge warn" title=${reason}>${label}</span>`;
}

/** Returns the height of a row and the range of rows to render, and follows the scrolling of the page. */
function useRange(body, count) {
  const [range, setRange] = useState({ rowPx: 0, first: 0, end: 2 * EXTRA_ROWS });
  function measure() {
    const rowPx = body.current.querySelector("[data-index]")?.getBoundingClientRect().height;
    if (!rowPx || count <= MAX_WHOLE_ROWS) return;
    const step = EXTRA_ROWS / 2;
    const top = Math.floor(-body.current.getBoundingClientRect().top / rowPx / step) * step;
    const shownRows = Math.ceil(innerHeight / rowPx) + 2 * EXTRA_ROWS + step;
    const first = Math.max(0, Math.min(top - EXTRA_ROWS, count - shownRows));
    const end = first + shownRows;
    const isSame = first === range.first && end === range.end && Math.abs(rowPx - range.rowPx) < 0.5;
    if (!isSame) setRange({ rowPx, first, end });
  }
  useEvent("scroll", measure);
  useEvent("resize", measure);
  useLayoutEffect(measure, [count]);
  if (count <= MAX_WHOLE_ROWS) return { rowPx: 0, first: 0, end: count };
  return { rowPx: range.rowPx, first: Math.min(range.first, count - 1), end: Math.min(range.end, count) };
}

function header([key, label], order, onOrder) {
  const direction = order.key === key ? (order.isDescending ? "descending" : "ascending") : null;
  const isDescending = direction ? !order.isDescending : key !== "name";
  return html`
    <th scope="col" class=${key} aria-sort=${direction}>
      <button onClick=${() => onOrder({ key, isDescending })}>${label}${icon(direction ?? "unsorted")}</button>
    </th>`;
}

/**
 * `linkOf(entry)` returns the attributes of the link on an entry's name, or null for none. `selected` is a Set of
 * paths, and `onSelect(entries, isSelected)` changes it. `onMenu(entry, button)` opens the actions of a row.
 * An entry's `note` is shown below its name, and must then be on every entry.
 */
export function FileTable({ entries, order, onOrder, selected, onSelect, linkOf, onMenu, timeLabel = "Modified" }) {
  const columns = { name: "Name", size: "Size", modified: timeLabel };
  const body = useRef();
  const { rowPx, first, end } = useRange(body, entries.length);
  const [focus, setFocus] = useState({});
  const lastClicked = useRef();

  useLayoutEffect(() => {
    const row = focus.column !== undefined && body.current.querySelector(`[data-index="${focus.index}"]`);
    if (!row) return;
    const controls = "a, button, input";
    (row.cells[focus.column].querySelector(controls) ?? row.querySelector(controls)).focus({ preventScroll: true });
    row.scrollIntoView({ block: "nearest" });
  }, [focus]);

  const indexOf = (event) => Number(event.target.closest("tr").dataset.index);
  function onKeyDown(event) {
    const page = Math.floor(innerHeight / event.target.closest("tr").offsetHeight) - 3;
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity };
    const step = steps[event.key];
    if (!step || event.altKey || event.metaKey) return;
    event.preventDefault();
    const index = Math.max(0, Math.min(entries.length - 1, indexOf(event) + step));
    setFocus({ index, column: event.target.closest("td, th").cellIndex });
  }

  function toggle(event, index) {
    const start = event.shiftKey ? entries.indexOf(lastClicked.current) : -1;
    const [low, high] = start < 0 ? [index, index] : [Math.min(start, index), Math.max(start, index)];
    lastClicked.current = entries[index];
    onSelect(entries.slice(low, high + 1), event.target.checked);
  }

  function row(index) {
    const entry = entries[index];
    const [link, isSelected, name] = [linkOf(entry), selected.has(entry.path), plain(entry.name)];
    const amount = entry.amount ?? KINDS[entry.type] ?? size(entry.size);
    return html`
      <tr key=${entry.path} data-index=${index} aria-rowindex=${index + 2} class=${isSelected ? "selected" : ""}>
        <td class="check">
          <label><input type="checkbox" aria-label="Select ${name}" checked=${isSelected}
            onClick=${(event) => toggle(event, index)} /></label>
        </td>
        <th scope="row" class="name">
          <${link ? "a" : "span"} class="entry is-${entry.type}" title=${name} ...${link}>
            ${icon(ICONS[entry.type])}${text(entry.name)}${unfinishedBadge(entry)}
          <//>
          ${entry.note && html`<small class="note" title=${plain(entry.note)}>${text(entry.note)}</small>`}
          <small>${amount} · ${when(entry.modified)}</small>
        </th>
        <td class="size">${amount}</td>
        <td class="modified">${when(entry.modified)}</td>
        <td class="more">
          ${onMenu && iconButton("more", `Actions for ${name}`, (event) => onMenu(entry, event.currentTarget))}
        </td>
      </tr>`;
  }

  const indexes = Array.from({ length: end - first }, (_, at) => first + at);
  if (focus.index < first) indexes.unshift(focus.index);
  if (focus.index >= end && focus.index < entries.length) indexes.push(focus.index);
  const rows = [];
  let [next, gaps] = [0, 0];
  for (const index of [...indexes, entries.length]) {
    const style = { height: `${(index - next) * rowPx}px` };
    if (index > next) rows.push(html`<tr key="gap ${gaps++}" aria-hidden="true" class="gap" style=${style} />`);
    if (index < entries.length) rows.push(row(index));
    next = index + 1;
  }

  const areAllSelected = selected.size >= entries.length && entries.every(({ path }) => selected.has(path));
  return html`
    <div class="list">
      <table class="files" aria-rowcount=${entries.length + 1}>
        <caption class="visually-hidden">Files and folders. The arrow keys, Home and End move between rows.</caption>
        <thead>
          <tr aria-rowindex="1">
            <td class="check">
              <label><input type="checkbox" aria-label="Select all" checked=${areAllSelected}
                indeterminate=${selected.size > 0 && !areAllSelected}
                onClick=${() => onSelect(entries, !areAllSelected)} /></label>
            </td>
            ${Object.entries(columns).map((column) => header(column, order, onOrder))}
            <th scope="col" class="more"><span class="visually-hidden">Actions</span></th>
          </tr>
        </thead>
        <tbody ref=${body} onKeyDown=${onKeyDown}
          onfocusin=${(event) => indexOf(event) === focus.index || setFocus({ index: indexOf(event) })}>${rows}</tbody>
      </table>
    </div>`;
}
