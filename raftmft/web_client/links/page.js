// The Links page of a signed-in user.

import { useAnswer } from "../api.js";
import { plain } from "../shared/format.js";
import { sentence } from "../shared/phrases.js";
import { html, useState } from "../shared/preact.js";
import { emptyState, errorNotice, loading, text, when } from "../widgets.js";
import { headOf, LinkDetails, protectionOf, RevokeDialog, titleOf, useOf } from "./details.js";
import { warningNotice } from "./form.js";

/** Returns the warnings that all working links have. The page shows them only once. */
function commonWarnings(links = []) {
  const working = links.filter(({ problem }) => !problem);
  return working[0]?.warnings.filter((warning) => working.every(({ warnings }) => warnings.includes(warning))) ?? [];
}

function Row({ link, common, onRevoke }) {
  const recipients = link.recipients.filter(({ withdrawn }) => !withdrawn);
  const addresses = (some) => text(some.map(({ email }) => email).join(", "));
  const failed = recipients.filter(({ mail }) => mail === "failed");
  return html`
    <tr>
      <th scope="row">
        <a href="#/links/${link.id}">${text(titleOf(link))}</a>
        ${recipients.length > 0 && html`<small>To ${addresses(recipients)}</small>`}
        ${failed.length > 0 && html`<small class="link-problem">Not delivered to ${addresses(failed)}</small>`}
        ${link.problem && html`<small class="link-problem">Not working. ${sentence(link.problem)}</small>`}
        ${link.warnings.filter((warning) => !common.includes(warning)).map((warning) => html`
          <small class="link-problem">${text(sentence(warning))}</small>`)}
      </th>
      <td data-label="Type" class="nowrap">${link.kind === "share" ? "Share" : "Request"}</td>
      <td data-label="Used" class="nowrap">${useOf(link)}</td>
      <td data-label="Protection">${text(protectionOf(link))}</td>
      <td data-label="Expires">${when(link.expires)}</td>
      <td><button aria-label=${plain(`Revoke the link to ${titleOf(link)}`)} onClick=${onRevoke}>Revoke</button></td>
    </tr>`;
}

function AllLinks() {
  const { value, error, reload } = useAnswer("/api/links");
  const [revoking, setRevoking] = useState();
  const common = commonWarnings(value?.links);
  return html`
    <div class="page-head"><h1 tabindex="-1">Links</h1></div>
    <p class="intro">Links let people without an account download your files, or send files to you.</p>
    ${errorNotice(error)}
    ${warningNotice("Your links may not work for their recipients", common)}
    ${!value && !error && loading()}
    ${value?.links.length === 0 && emptyState("share", "You have no links",
      "To create one, use the Send page, or the menu of a file or folder on the Files page.")}
    ${value?.links.length > 0 && html`
      <div class="list"><table class="rows" aria-label="Your links">
        ${headOf(["File or folder", "Type", "Used", "Protection", "Expires", ""])}
        <tbody>
          ${[...value.links].reverse().map((link) => html`
            <${Row} key=${link.id} link=${link} common=${common} onRevoke=${() => setRevoking(link)} />`)}
        </tbody>
      </table></div>`}
    ${revoking && html`<${RevokeDialog} link=${revoking} onRevoked=${reload} onClose=${() => setRevoking()} />`}`;
}

export function LinksPage({ rest }) {
  const id = rest.match(/^\/(\d+)$/)?.[1];
  return id ? html`<${LinkDetails} key=${id} id=${id} />` : html`<${AllLinks} />`;
}
