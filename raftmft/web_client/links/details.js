// The page of one link, also after it has ended: its files, its recipients, and who has downloaded or sent which file.

import { api, useAnswer, useEvent } from "../api.js";
import { Menu } from "../dialog.js";
import { FolderHead, folderHref } from "../files/list.js";
import { parentOf, pathOfHref, withoutStorage } from "../paths.js";
import { number, size } from "../shared/format.js";
import { counted, sentence } from "../shared/phrases.js";
import { html, useEffect, useRef, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, iconButton, loading, text, when } from "../widgets.js";
import {
  AddressDialog, DeleteFilesDialog, ExtendDialog, ResendDialog, RevokeDialog, WithdrawDialog,
} from "./changes.js";
import { warningNotice } from "./form.js";
import { linkHref, StoredFiles } from "./stored.js";
import { contentOf, endingOf, hasFiles, protectionOf, titleOf, useOf } from "./summary.js";

/** The page follows waiting mail only for a while, because each request keeps the sign-in from expiring. */
const [POLL_MS, MAX_POLLS] = [2000, 30];
const MAIL = { waiting: "Sending…", sent: "Accepted by the mail server", failed: "Not delivered" };

export const headOf = (names) => html`
  <thead><tr>
    ${names.map((name) => html`<th scope="col">${name || html`<span class="visually-hidden">Actions</span>`}</th>`)}
  </tr></thead>`;

function Recipient({ link, one, verb, onMenu }) {
  const isUnsent = link.ended && one.mail === "waiting";
  return html`
    <tr>
      <th scope="row">${text(one.email)}</th>
      <td data-label="Email" class=${one.mail === "failed" && !one.withdrawn ? "link-problem" : ""}>
        ${one.withdrawn ? "Withdrawn" : isUnsent ? "Not sent" : MAIL[one.mail]}
        ${one.mail_problem && !one.withdrawn && !isUnsent && html`<small>${text(sentence(one.mail_problem))}</small>`}
      </td>
      <td data-label=${verb}>
        ${one.files ? html`${counted(one.files, "file")}, ${when(one.last_used)}` : "Nothing"}
        ${one.downloads > one.files && html`<small>${counted(one.downloads, "download")} started</small>`}
      </td>
      <td>${!one.withdrawn && !link.ended && iconButton("more", `Actions for ${one.email}`, onMenu)}</td>
    </tr>`;
}

function Recipients({ link, canMail, open }) {
  const [menu, setMenu] = useState();
  const verb = link.kind === "share" ? "Downloaded" : "Uploaded";
  const actionsFor = ({ email }) => [
    canMail && { icon: "send", label: "Resend", run: open(ResendDialog, email) },
    canMail && { icon: "rename", label: "Correct address", run: open(AddressDialog, email) },
    { icon: "ban", label: "Withdraw", danger: true, run: open(WithdrawDialog, email) },
  ].filter(Boolean);
  return html`
    <h2>Recipients</h2>
    <div class="list"><table class="rows recipients" aria-label="Recipients">
      ${headOf(["Address", "Email", verb, ""])}
      <tbody>${link.recipients.map((one) => html`
        <${Recipient} key=${one.email} link=${link} one=${one} verb=${verb}
          onMenu=${(event) => setMenu({ email: one.email, anchor: event.currentTarget })} />`)}
      </tbody>
    </table></div>
    ${menu && html`
      <${Menu} title=${menu.email} anchor=${menu.anchor} items=${actionsFor(menu)} onClose=${() => setMenu()} />`}`;
}

/** What was sent, according to the record. */
const RecordedFiles = ({ link: { files, file_count: count, files_truncated: isPartial } }) => html`
  <h2>Sent files</h2>
  <div class="list"><table class="rows" aria-label="Sent files">
    ${headOf(["File", "Size"])}
    <tbody>${files.map((file) => html`
      <tr><th scope="row">${text(file.path)}</th><td data-label="Size" class="nowrap">${size(file.size)}</td></tr>`)}
    </tbody>
  </table></div>
  ${(isPartial || count > files.length) && html`
    <p class="note">${number(files.length)} of ${isPartial && "at least "}${number(count)} files are shown.</p>`}`;

const Uses = ({ link: { kind, uses, ended } }) => html`
  <h2>${kind === "share" ? "Downloads" : "Uploads"}</h2>
  ${uses.length ? html`
    <div class="list"><table class="rows" aria-label=${kind === "share" ? "Downloads" : "Uploads"}>
      ${headOf(["File", "By", "Size", "Time"])}
      <tbody>${uses.map((use) => html`
        <tr>
          <th scope="row">${text(withoutStorage(use.path))}</th>
          <td data-label="By">${use.name && use.email ? html`${text(use.name)} (${text(use.email)})`
                                                      : text(use.name ?? use.email ?? "A visitor")}</td>
          <td data-label="Size" class="nowrap">${size(use.size)}</td>
          <td data-label="Time">${when(use.time)}</td>
        </tr>`)}
      </tbody>
    </table></div>`
    : html`<p class="intro">Nothing was ${kind === "share" ? "downloaded" : "uploaded"}${ended ? "" : " yet"}.</p>`}`;

function Facts({ link }) {
  const path = pathOfHref(link.href);
  const fact = (label, value) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`;
  return html`
    <dl class="link-facts">
      ${!link.private && fact(link.type === "file" ? "File" : "Folder",
             html`<a href=${folderHref(link.type === "file" ? parentOf(path) : path)}>${text(link.path)}</a>`)}
      ${fact("Created", when(link.created))}
      ${fact(endingOf(link), when(link.ended ?? link.expires))}
      ${fact("Protection", text(protectionOf(link)))}
      ${link.max_downloads && fact("Used", useOf(link))}
      ${link.max_downloads_per_recipient
        && fact("Limit per recipient", `${counted(link.max_downloads_per_recipient, "download")} of each file`)}
      ${link.max_bytes && fact("Size limit", `${size(link.used_bytes)} of ${size(link.max_bytes)} used`)}
      ${link.selected > 1 && !link.private && fact("Files", text(link.names.join(", ")))}
    </dl>`;
}

export const quote = (message) => message && html`
  <blockquote class="link-message">${message.split("\n").map((line) => html`<p>${text(line)}</p>`)}</blockquote>`;

/** Returns a link with the files and uses of its first pages. */
async function loadLink(id, pages) {
  const link = await api("GET", `/api/links/${id}`);
  for (let page = 2; page <= pages && link.more; page++) {
    const { files, uses, more } = await api("GET", `/api/links/${id}?page=${page}`);
    Object.assign(link, { files: [...link.files, ...files], uses: [...link.uses, ...uses], more });
  }
  return link;
}

/** `path` is a folder among the link's private files, or "/". */
export function LinkDetails({ id, path }) {
  const [pages, setPages] = useState(1);
  const { value: link, error, reload } = useLoaded(id, () => loadLink(id, pages), { version: pages });
  const terms = useAnswer("/api/links");
  const [dialog, setDialog] = useState();
  const open = (Dialog, email) => () => setDialog({ Dialog, email });
  const polls = useRef(0);
  useEvent("focus", reload);
  useEffect(() => {
    const isWaiting = !link?.ended && link?.recipients.some(({ mail, withdrawn }) => mail === "waiting" && !withdrawn);
    const timer = isWaiting && polls.current++ < MAX_POLLS && setTimeout(reload, POLL_MS);
    return () => clearTimeout(timer);
  }, [link]);
  function onChanged() {
    polls.current = 0;
    reload();
  }

  const files = link && hasFiles(link) && html`<${StoredFiles} link=${link} path=${path} onChanged=${reload} />`;
  if (files && path !== "/") {
    return html`<${FolderHead} path=${path} rootName=${titleOf(link)} hrefOf=${(to) => linkHref(link, to)} />${files}`;
  }
  const isLoaded = link && terms.time;
  const canChange = terms.value && !link?.ended;
  const canMail = canChange && terms.value.can_mail;
  return html`
    <div class="page-head">
      <div class="place">
        <nav aria-label="Pages above"><ol class="crumbs"><li><a href="#/links">Links</a></li></ol></nav>
        <h1 tabindex="-1">${!link ? "Link" : link.kind === "request" ? "Request for files" : text(titleOf(link))}</h1>
      </div>
      ${isLoaded && html`
        <div class="buttons">
          <button onClick=${reload}>Refresh</button>
          ${canChange && html`<button onClick=${open(ExtendDialog)}>Extend</button>`}
          ${canMail && html`<button onClick=${open(AddressDialog)}>Add recipients</button>`}
          ${!link.ended && html`<button class="danger" onClick=${open(RevokeDialog)}>Revoke link</button>`}
          ${link.content === "stored" && html`
            <button class="danger" onClick=${open(DeleteFilesDialog)}>Delete files now</button>`}
        </div>`}
    </div>
    ${error?.status === 404 ? emptyState("share", "This link has ended, or does not exist")
                            : errorNotice(error ?? terms.error)}
    ${!isLoaded && !error && loading()}
    ${isLoaded && html`
      ${!link.ended && link.problem
        && errorNotice(`This link is not working. ${sentence(withoutStorage(link.problem))}`)}
      ${warningNotice("Check this link", link.warnings)}
      <${Facts} link=${link} />
      ${link.content && html`<p class=${link.content === "held" ? "notice warn" : "intro"}>${contentOf(link)}</p>`}
      ${quote(link.message)}
      ${link.recipients.length > 0 && html`<${Recipients} link=${link} canMail=${canMail} open=${open} />`}
      ${files && html`<h2>${link.kind === "share" ? "Sent files" : "Received files"}</h2>${files}`}
      ${!files && link.kind === "share" && (link.private || link.ended) && link.files?.length > 0 && html`
        <${RecordedFiles} link=${link} />`}
      <${Uses} link=${link} />
      ${link.more && html`<p><button onClick=${() => setPages(pages + 1)}>Show more of the record</button></p>`}
      ${dialog && html`
        <${dialog.Dialog} link=${link} terms=${terms.value} email=${dialog.email} onChanged=${onChanged}
          onClose=${() => setDialog()} />`}`}`;
}
