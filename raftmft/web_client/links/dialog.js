// The dialog that creates a share link or a request link, and then shows its address once.

import { api, useAnswer } from "../api.js";
import { Dialog, FormDialog } from "../dialog.js";
import { Field, useAttempt } from "../fields.js";
import { counted, sentence } from "../shared/phrases.js";
import { html, useEffect, useRef, useState } from "../shared/preact.js";
import { errorNotice, loading, text, when } from "../widgets.js";

const DAYS = [1, 3, 7, 14, 30, 90, 180, 365];
const DEFAULT_DAYS = 7;
const INTRODUCTIONS = {
  file: "Anyone with the link can download this file. The link stops working if the file is changed or moved.",
  directory: "Anyone with the link can download everything in this folder, including files that are added later.",
  request: "Anyone with the link can send files to this folder, but cannot see what it contains.",
};

const periods = (maxDays) => [["1h", "1 hour"],
  ...[...DAYS.filter((days) => days < maxDays), maxDays].map((days) => [`${days}d`, counted(days, "day")])];

export const warningNotice = (title, warnings) => warnings.length > 0 && html`
  <div role="note" class="notice warn link-warnings">
    <strong>${title}</strong>
    <ul>${warnings.map((warning) => html`<li>${text(sentence(warning))}</li>`)}</ul>
  </div>`;

function Created({ link, onClose }) {
  const { error, attempt } = useAttempt();
  const [isCopied, setCopied] = useState(false);
  const button = useRef();
  useEffect(() => button.current.focus(), []);
  async function copy() {
    await navigator.clipboard.writeText(link.url).catch(() => {
      throw new Error("The browser did not allow copying. Select the link, and copy it yourself.");
    });
    setCopied(true);
  }
  return html`
    <${Dialog} title="Your link is ready" onClose=${onClose}>
      <${Field} label="Link" value=${link.url} readonly onFocus=${(event) => event.target.select()}
        hint="Copy it now. It cannot be shown again." />
      <p>
        It works until ${when(link.expires)}.
        ${link.has_password && " Send the password separately, for example by phone."}
      </p>
      ${warningNotice("This link may not work for its recipient", link.warnings)}
      ${errorNotice(error)}
      <div class="buttons">
        <button onClick=${() => onClose()}>Close</button>
        <button ref=${button} class="primary" aria-live="polite" onClick=${attempt(copy)}>
          ${isCopied ? "Copied" : "Copy link"}
        </button>
      </div>
    <//>`;
}

/** `entry` is an entry of a listing, and `kind` is "share" or "request". */
export function LinkDialog({ entry, kind, onClose }) {
  const { value: terms, error } = useAnswer("/api/links");
  const [created, setCreated] = useState();
  const title = kind === "share" ? `Share “${entry.name}”` : `Request files into “${entry.name}”`;

  async function create({ expires, password, max_downloads, emails = "" }) {
    setCreated(await api("POST", "/api/links", {
      kind, href: `/files${entry.path}`, expires, password: password || null,
      max_downloads: max_downloads ? Number(max_downloads) : null, emails: emails.split(/[\s,;]+/).filter(Boolean),
    }));
    return false;
  }

  if (created) return html`<${Created} link=${created} onClose=${onClose} />`;
  if (!terms) {
    return error ? html`
      <${Dialog} title=${title} onClose=${onClose}>
        ${errorNotice(error)}<div class="buttons"><button onClick=${() => onClose()}>Close</button></div>
      <//>` : loading();
  }
  return html`
    <${FormDialog} title=${title} submit="Create link" onSubmit=${create} onClose=${onClose}>
      <p>${INTRODUCTIONS[kind === "request" ? kind : entry.type] ?? INTRODUCTIONS.directory}</p>
      <${Field} label="Valid for" name="expires" options=${periods(terms.max_days)}
        value=${`${Math.min(DEFAULT_DAYS, terms.max_days)}d`} />
      <${Field} label="Password (optional)" name="password" type="password" autocomplete="new-password" />
      ${kind === "share" && html`
        <${Field} label="Maximum downloads (optional)" name="max_downloads" type="number" min="1" max="1000000"
          hint=${entry.type === "file" ? null : "Each file and each zip file counts as one download."} />`}
      ${terms.can_send_codes && html`
        <${Field} label="Only for these email addresses (optional)" name="emails" inputmode="email" autocomplete="off"
          hint="Separate them with commas. A visitor must enter a code that is sent to one of them." />`}
    <//>`;
}
