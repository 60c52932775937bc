// The layout of one part of the account page.

import { html, useId } from "../shared/preact.js";
import { errorNotice, loading } from "../widgets.js";

export function Section({ title, about, buttons, children }) {
  const id = useId();
  return html`
    <section aria-labelledby=${id}>
      <header>
        <div><h2 id=${id}>${title}</h2><p>${about}</p></div>
        ${buttons && html`<div class="buttons">${buttons}</div>`}
      </header>
      ${children}
    </section>`;
}

/** Shows `rows`, which come from `loaded` (see `useAnswer`). The last column has no heading, and is for buttons. */
export function Rows({ loaded, rows, label, headings, empty, cells }) {
  if (loaded.error) return errorNotice(loaded.error);
  if (!rows) return loading();
  if (!rows.length) return html`<p class="none">${empty}</p>`;
  return html`
    <table class="rows" aria-label=${label}>
      <thead><tr>
        ${headings.map((heading) => html`<th scope="col">${heading}</th>`)}
        <th scope="col"><span class="visually-hidden">Actions</span></th>
      </tr></thead>
      <tbody>
        ${rows.map(cells).map(([first, ...others]) => html`
          <tr>
            <th scope="row">${first}</th>
            ${others.map((cell, index) => html`<td data-label=${headings[index + 1]}>${cell}</td>`)}
          </tr>`)}
      </tbody>
    </table>`;
}
