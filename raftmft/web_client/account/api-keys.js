// The user's API keys, on the account page.

import { api, useAnswer } from "../api.js";
import { Dialog, FormDialog } from "../dialog.js";
import { Field, useAttempt } from "../fields.js";
import { plain } from "../shared/format.js";
import { html, useState } from "../shared/preact.js";
import { errorNotice, text, toast, when } from "../widgets.js";
import { Rows, Section } from "./section.js";

const KEYS = "/api/api-keys";
const DAY_MS = 86_400_000;
const LIFETIMES = [["30", "In 30 days"], ["90", "In 90 days"], ["365", "In a year"], ["", "Never"]];

function NewKey({ created, onClose }) {
  const { error, attempt } = useAttempt();
  const [isCopied, setCopied] = useState(false);
  async function copy() {
    await navigator.clipboard.writeText(created.key).catch(() => {
      throw new Error("The browser did not allow copying. Select the key, and copy it yourself.");
    });
    setCopied(true);
  }
  return html`
    <${Dialog} title="Your new API key" wide onClose=${onClose}>
      <${Field} label="API key" value=${created.key} readonly onFocus=${(event) => event.target.select()}
        hint="Copy it now. It cannot be shown again." />
      <p>A program sends it in the header <code>Authorization: Bearer KEY</code>.</p>
      ${errorNotice(error)}
      <div class="buttons">
        <button aria-live="polite" onClick=${attempt(copy)}>${isCopied ? "Copied" : "Copy"}</button>
        <button class="primary" onClick=${onClose}>Done</button>
      </div>
    <//>`;
}

export function ApiKeys({ me, change }) {
  const loaded = useAnswer(KEYS);
  const [isAdding, setAdding] = useState(false);
  const [created, setCreated] = useState();
  const [revoked, setRevoked] = useState();
  async function create({ name, days }) {
    const expires = days ? new Date(Date.now() + days * DAY_MS).toISOString() : null;
    const key = await change("POST", KEYS, { name: name.trim(), expires });
    setAdding(false);
    setCreated(key);
    loaded.reload();
  }
  async function revoke() {
    await api("DELETE", `${KEYS}/${revoked.id}`);
    loaded.reload();
    toast("The API key has been revoked.");
  }
  const cells = (key) => [
    text(key.name), when(key.created), when(key.last_used) ?? "Never", when(key.expires) ?? "Never",
    html`<button aria-label="Revoke ${plain(key.name)}" onClick=${() => setRevoked(key)}>Revoke</button>`,
  ];
  return html`
    <${Section} title="API keys" about="For programs that transfer your files over HTTPS."
      buttons=${me.has_self_service && html`<button onClick=${() => setAdding(true)}>Create API key</button>`}>
      <${Rows} loaded=${loaded} rows=${loaded.value?.api_keys} label="Your API keys" empty="You have no API keys."
        headings=${["Name", "Created", "Last used", "Expires"]} cells=${cells} />
    <//>
    ${isAdding && html`
      <${FormDialog} title="Create API key" submit="Create key" onSubmit=${create} onClose=${() => setAdding(false)}>
        <${Field} label="Name" name="name" maxlength="64" autocomplete="off" required
          hint="What the key is for, such as nightly export." />
        <${Field} label="Expires" name="days" options=${LIFETIMES} value="365" />
      <//>`}
    ${created && html`<${NewKey} created=${created} onClose=${() => setCreated()} />`}
    ${revoked && html`
      <${FormDialog} title="Revoke this API key?" submit="Revoke" danger onSubmit=${revoke}
        onClose=${() => setRevoked()}>
        <p>Programs that use ${text(revoked.name)} will stop working immediately.</p>
      <//>`}`;
}
