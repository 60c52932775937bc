// The Storage page: the free space, and the unfinished uploads that use the quota without appearing in any folder.

import { api } from "../api.js";
import { FormDialog } from "../dialog.js";
import { Leftovers } from "../links/page.js";
import { withoutStorage } from "../paths.js";
import { number, plain, size } from "../shared/format.js";
import { html, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, loading, text, toast, when } from "../widgets.js";

const STATES = { uploading: "In progress", interrupted: "Interrupted", pending: "Being checked" };
const SENDERS = { link: ", sent through a link", pull: ", fetched by a pull job" };
const CONSEQUENCES = {
  uploading: "The upload is still in progress, and will fail.",
  interrupted: "What has arrived so far is deleted, so the upload has to start again from the beginning.",
  pending: "The file has arrived completely. It is deleted, and its sender is not notified.",
};

async function load() {
  const [space, page] = await Promise.all([api("GET", "/api/space"), api("GET", "/api/unfinished?limit=1000")]);
  return { ...space, ...page };
}

function Row({ item, onDiscard }) {
  const [, folder, name] = item.path.match(/^(.*)\/([^/]*)$/s);
  const place = withoutStorage(folder) === folder ? `Files${folder}` : "private storage";
  return html`
    <tr>
      <th scope="row">${text(name)}<small>in ${text(place)}${SENDERS[item.sender]}</small></th>
      <td class="nowrap" data-label="Size">${size(item.size)}</td>
      <td data-label="State">${STATES[item.state]}</td>
      <td data-label="Kept until">${item.expires ? when(item.expires) : "–"}</td>
      <td>
        <button aria-label="Discard ${plain(name)}" onClick=${() => onDiscard(`“${name}”`, [item])}>Discard</button>
      </td>
    </tr>`;
}

export function StoragePage({ me }) {
  const { value, error, reload } = useLoaded("storage", load);
  const [asked, setAsked] = useState();
  const ask = (what, items) => setAsked({ what, items });
  const interrupted = value?.items.filter(({ state }) => state === "interrupted") ?? [];

  async function discard() {
    let gone = 0;
    try {
      for (const { id } of asked.items) {
        await api("DELETE", `/api/unfinished/${id}`)
          .catch((error) => (error.status === 404 ? gone++ : Promise.reject(error)));
      }
      toast(gone ? "Some uploads had already ended or were resumed." : `Discarded ${asked.what}.`);
    } finally {
      reload();
    }
  }

  const table = () => html`
    <div class="list"><table class="rows">
      <thead><tr>
        <th>Name</th><th>Size</th><th>State</th><th>Kept until</th><th><span class="visually-hidden">Actions</span></th>
      </tr></thead>
      <tbody>${value.items.map((item) => html`<${Row} key=${item.id} item=${item} onDiscard=${ask} />`)}</tbody>
    </table></div>
    ${value.next && html`<p class="note">Only the oldest ${number(value.items.length)} uploads are shown.</p>`}
    ${interrupted.length > 1 && html`
      <p><button onClick=${() => ask(`${number(interrupted.length)} interrupted uploads`, interrupted)}>
        Discard all interrupted uploads
      </button></p>`}`;
  const page = () => html`
    <p class="intro">
      ${size(value.free)} of ${size(value.total)} is free for your own files. Unfinished uploads use space too,
      ${me.links?.length > 0
        && html` as do the files of your <a href="#/links">links</a>,`}
      ${" although they do not appear in any folder."}
    </p>
    ${value.items.length ? table() : emptyState("good", "There are no unfinished uploads")}`;
  return html`
    <h1 tabindex="-1">Storage</h1>
    ${errorNotice(error) ?? (value ? page() : loading())}
    <${Leftovers} onChanged=${reload} />
    ${asked && html`
      <${FormDialog} title="Discard ${asked.what}?" submit="Discard" danger onSubmit=${discard}
        onClose=${() => setAsked()}>
        <p>${CONSEQUENCES[asked.items[0].state]}</p>
      <//>`}`;
}
