// The page of one link: its recipients, and who has downloaded or sent which file.

import { api, useAnswer, useEvent } from "../api.js";
import { FormDialog } from "../dialog.js";
import { folderHref } from "../files/list.js";
import { normalized, parentOf } from "../paths.js";
import { number, plain, size } from "../shared/format.js";
import { counted, sentence } from "../shared/phrases.js";
import { html, useEffect, useRef, useState } from "../shared/preact.js";
import { emptyState, errorNotice, loading, text, toast, when } from "../widgets.js";
import { warningNotice } from "./form.js";

/** The page follows waiting mail only for a while, because each request keeps the sign-in from expiring. */
const [POLL_MS, MAX_POLLS] = [2000, 30];
const MAIL = { waiting: "Sending…", sent: "Sent", failed: "Not delivered. Check the address." };

export function useOf({ kind, uploads, downloads, max_downloads }) {
  if (kind === "request") return counted(uploads, "upload");
  return max_downloads ? `${number(downloads)} of ${counted(max_downloads, "download")}`
                       : counted(downloads, "download");
}

export const protectionOf = ({ has_password, emails, recipients }) =>
  [has_password && "Password", emails.length && (recipients.length ? "Code" : `Code to ${emails.join(", ")}`)]
    .filter(Boolean).join("; ") || "None";

export const titleOf = ({ path, names, selected }) =>
  (selected ? names[0] + (selected > 1 ? ` and ${number(selected - 1)} more` : "") : path);

export const RevokeDialog = ({ link, onRevoked, onClose }) => html`
  <${FormDialog} title="Revoke this link?" submit="Revoke" danger onClose=${onClose} onSubmit=${async () => {
    await api("DELETE", `/api/links/${link.id}`).catch((error) => error.status === 404 || Promise.reject(error));
    toast("The link was revoked.");
    onRevoked();
  }}>
    <p>The link to ${text(titleOf(link))} stops working at once, and transfers in progress are cut.</p>
  <//>`;

export const headOf = (names) => html`
  <thead><tr>
    ${names.map((name) => html`<th scope="col">${name || html`<span class="visually-hidden">Actions</span>`}</th>`)}
  </tr></thead>`;

const Recipients = ({ link, verb, onWithdraw }) => html`
  <h2>Recipients</h2>
  <div class="list"><table class="rows" aria-label="Recipients">
    ${headOf(["Address", "Email", verb, ""])}
    <tbody>${link.recipients.map((one) => html`
      <tr key=${one.email}>
        <th scope="row">${text(one.email)}</th>
        <td data-label="Email" class=${one.mail === "failed" && !one.withdrawn ? "link-problem" : ""}>
          ${one.withdrawn ? "Withdrawn" : MAIL[one.mail]}
        </td>
        <td data-label=${verb}>
          ${one.files ? html`${counted(one.files, "file")}, ${when(one.last_used)}` : "Nothing"}
        </td>
        <td>${!one.withdrawn && html`
          <button aria-label=${plain(`Withdraw from ${one.email}`)} onClick=${() => onWithdraw(one.email)}>
            Withdraw
          </button>`}
        </td>
      </tr>`)}
    </tbody>
  </table></div>`;

const Uses = ({ link: { kind, uses } }) => html`
  <h2>${kind === "share" ? "Downloads" : "Uploads"}</h2>
  ${uses.length ? html`
    <div class="list"><table class="rows" aria-label=${kind === "share" ? "Downloads" : "Uploads"}>
      ${headOf(["File", "By", "Size", "Time"])}
      <tbody>${uses.map((use) => html`
        <tr>
          <th scope="row">${text(use.path)}</th>
          <td data-label="By">${use.name && use.email ? html`${text(use.name)} (${text(use.email)})`
                                                      : text(use.name ?? use.email ?? "A visitor")}</td>
          <td data-label="Size" class="nowrap">${size(use.size)}</td>
          <td data-label="Time">${when(use.time)}</td>
        </tr>`)}
      </tbody>
    </table></div>`
    : html`<p class="intro">${kind === "share" ? "Nothing was downloaded yet." : "No file has arrived yet."}</p>`}`;

function Facts({ link }) {
  const path = normalized(link.href.slice("/files".length));
  const fact = (label, value) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`;
  return html`
    <dl class="link-facts">
      ${fact(link.type === "file" ? "File" : "Folder",
             html`<a href=${folderHref(link.type === "file" ? parentOf(path) : path)}>${text(link.path)}</a>`)}
      ${fact("Expires", when(link.expires))}
      ${fact("Protection", text(protectionOf(link)))}
      ${link.max_downloads && fact("Used", useOf(link))}
      ${link.max_bytes && fact("Size limit", `${size(link.used_bytes)} of ${size(link.max_bytes)} used`)}
      ${link.selected > 1 && fact("Files", text(link.names.join(", ")))}
    </dl>`;
}

export const quote = (message) => message && html`
  <blockquote class="link-message">${message.split("\n").map((line) => html`<p>${text(line)}</p>`)}</blockquote>`;

export function LinkDetails({ id }) {
  const { value: link, error, reload } = useAnswer(`/api/links/${id}`);
  const [withdrawing, setWithdrawing] = useState();
  const [isRevoking, setRevoking] = useState(false);
  const polls = useRef(0);
  useEvent("focus", reload);
  useEffect(() => {
    const isWaiting = link?.recipients.some(({ mail, withdrawn }) => mail === "waiting" && !withdrawn);
    const timer = isWaiting && polls.current++ < MAX_POLLS && setTimeout(reload, POLL_MS);
    return () => clearTimeout(timer);
  }, [link]);
  async function withdraw() {
    await api("POST", `/api/links/${id}/withdraw`, { email: withdrawing });
    toast(`The link was withdrawn from ${withdrawing}.`);
    reload();
  }

  const isGone = error?.status === 404;
  return html`
    <div class="page-head">
      <div class="place">
        <nav aria-label="Pages above"><ol class="crumbs"><li><a href="#/links">Links</a></li></ol></nav>
        <h1 tabindex="-1">
          ${!link || isGone ? "Link" : link.kind === "request" ? "Request for files" : text(titleOf(link))}
        </h1>
      </div>
      ${link && !isGone && html`
        <div class="buttons">
          <button onClick=${reload}>Refresh</button>
          <button class="danger" onClick=${() => setRevoking(true)}>Revoke link</button>
        </div>`}
    </div>
    ${isGone ? emptyState("share", "This link has expired or was revoked") : errorNotice(error)}
    ${!link && !error && loading()}
    ${link && !isGone && html`
      ${link.problem && errorNotice(`This link is not working. ${sentence(link.problem)}`)}
      ${warningNotice("This link may not work for its recipients", link.warnings)}
      <${Facts} link=${link} />
      ${quote(link.message)}
      ${link.recipients.length > 0 && html`
        <${Recipients} link=${link} verb=${link.kind === "share" ? "Downloaded" : "Uploaded"}
          onWithdraw=${setWithdrawing} />`}
      <${Uses} link=${link} />`}
    ${isRevoking && html`
      <${RevokeDialog} link=${link} onRevoked=${() => location.assign("#/links")}
        onClose=${() => setRevoking(false)} />`}
    ${withdrawing && html`
      <${FormDialog} title="Withdraw the link?" submit="Withdraw" danger onSubmit=${withdraw}
        onClose=${() => setWithdrawing()}>
        <p>The link stops working for ${text(withdrawing)} at once. It keeps working for the other recipients.</p>
      <//>`}`;
}
