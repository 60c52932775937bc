// The Links page of a signed-in user.

import { api, useAnswer } from "../api.js";
import { FormDialog } from "../dialog.js";
import { folderHref } from "../files/list.js";
import { normalized, parentOf } from "../paths.js";
import { number, plain } from "../shared/format.js";
import { counted, sentence } from "../shared/phrases.js";
import { html, useState } from "../shared/preact.js";
import { emptyState, errorNotice, loading, text, toast, when } from "../widgets.js";
import { warningNotice } from "./dialog.js";

function useOf({ kind, uploads, downloads, max_downloads }) {
  if (kind === "request") return counted(uploads, "upload");
  return max_downloads ? `${number(downloads)} of ${counted(max_downloads, "download")}` : counted(downloads, "download");
}

const protectionOf = ({ has_password, emails }) =>
  [has_password && "Password", emails.length && `Code to ${emails.join(", ")}`].filter(Boolean).join("; ") || "None";

function folderOf({ href, type }) {
  const path = normalized(href.slice("/files".length));
  return folderHref(type === "file" ? parentOf(path) : path);
}

/** Returns the warnings that all working links have. The page shows them only once. */
function commonWarnings(links = []) {
  const working = links.filter(({ problem }) => !problem);
  return working[0]?.warnings.filter((warning) => working.every(({ warnings }) => warnings.includes(warning))) ?? [];
}

const Row = ({ link, common, onRevoke }) => html`
  <tr>
    <th scope="row">
      <a href=${folderOf(link)}>${text(link.path)}</a>
      ${link.problem && html`<small class="link-problem">Not working. ${sentence(link.problem)}</small>`}
      ${link.warnings.filter((warning) => !common.includes(warning)).map((warning) => html`
        <small class="link-problem">${text(sentence(warning))}</small>`)}
    </th>
    <td data-label="Type" class="nowrap">${link.kind === "share" ? "Share" : "Request"}</td>
    <td data-label="Used" class="nowrap">${useOf(link)}</td>
    <td data-label="Protection">${text(protectionOf(link))}</td>
    <td data-label="Expires">${when(link.expires)}</td>
    <td><button aria-label=${plain(`Revoke the link to ${link.path}`)} onClick=${onRevoke}>Revoke</button></td>
  </tr>`;

export function LinksPage() {
  const { value, error, reload } = useAnswer("/api/links");
  const [revoking, setRevoking] = useState();
  const common = commonWarnings(value?.links);
  async function revoke() {
    await api("DELETE", `/api/links/${revoking.id}`).catch((error) => error.status === 404 || Promise.reject(error));
    toast("The link was revoked.");
    reload();
  }
  return html`
    <div class="page-head"><h1 tabindex="-1">Links</h1></div>
    <p class="intro">Links let people without an account download your files, or send files to you.</p>
    ${errorNotice(error)}
    ${warningNotice("Your links may not work for their recipients", common)}
    ${!value && !error && loading()}
    ${value?.links.length === 0 && emptyState("share", "You have no links",
      "To create one, open the menu of a file or folder on the Files page.")}
    ${value?.links.length > 0 && html`
      <div class="list"><table class="rows" aria-label="Your links">
        <thead><tr>
          ${["File or folder", "Type", "Used", "Protection", "Expires"].map((name) => html`<th scope="col">${name}</th>`)}
          <th scope="col"><span class="visually-hidden">Actions</span></th>
        </tr></thead>
        <tbody>
          ${[...value.links].reverse().map((link) => html`
            <${Row} key=${link.id} link=${link} common=${common} onRevoke=${() => setRevoking(link)} />`)}
        </tbody>
      </table></div>`}
    ${revoking && html`
      <${FormDialog} title="Revoke this link?" submit="Revoke" danger onSubmit=${revoke} onClose=${() => setRevoking()}>
        <p>The link to ${text(revoking.path)} stops working at once, and transfers in progress are cut.</p>
      <//>`}`;
}
