// The Send page: sends files from this device, or asks other people for files.

import { useAnswer } from "../api.js";
import { valuesOf } from "../fields.js";
import { nameOf } from "../paths.js";
import { size } from "../shared/format.js";
import { html, useRef } from "../shared/preact.js";
import { useDrop, useUploadsIn } from "../uploads/area.js";
import { UploadList } from "../uploads/panel.js";
import { errorNotice, icon, iconButton, loading, text } from "../widgets.js";
import { Created } from "./dialog.js";
import { FOLDERS, useDraft } from "./draft.js";
import { linkBody, LinkFields, useSubmitLabel } from "./form.js";

const TABS = { share: ["#/send", "Send files"], request: ["#/send/request", "Request files"] };
const NOTES = {
  share: `The files are stored in your folder “${FOLDERS.share}”, and stay there until you delete them.`,
  request: `The files arrive in a new folder in your folder “${FOLDERS.request}”.`,
};

function Chooser({ draft }) {
  const input = useRef();
  const isOver = useDrop({ mayCreateFolders: false }, async (found) => draft.add(await found));
  function onChange({ target }) {
    draft.add([...target.files].map((file) => ({ file })));
    target.value = "";
  }
  return html`
    <div class="drop-zone ${isOver ? "over" : ""}">
      ${icon("upload")}
      <strong>Drop files here</strong>
      <div class="buttons"><button type="button" onClick=${() => input.current.click()}>Choose files</button></div>
      <input ref=${input} type="file" multiple hidden onChange=${onChange} />
    </div>
    ${draft.files.length > 0 && html`
      <ul class="chosen" aria-label="Files to send">
        ${draft.files.map((one) => html`
          <li key=${one.path}>
            ${icon("file")}<span>${text(nameOf(one.path))}</span><small>${size(one.file.size)}</small>
            ${iconButton("bad", `Remove ${nameOf(one.path)}`, () => draft.remove(one))}
          </li>`)}
      </ul>`}`;
}

function Form({ draft, terms }) {
  const { kind } = draft;
  const [submit, onInput] = useSubmitLabel(draft.values.recipients);
  function remember(event) {
    onInput(event);
    draft.values = valuesOf(event.currentTarget);
  }
  function onSubmit(event) {
    event.preventDefault();
    draft.values = valuesOf(event.target);
    try {
      draft.send(linkBody(kind, terms, draft.values));
    } catch (error) {
      draft.update({ error });
    }
  }
  return html`
    <form onInput=${remember} onSubmit=${onSubmit}>
      ${kind === "share" && html`<${Chooser} draft=${draft} />`}
      <${LinkFields} kind=${kind} terms=${terms} values=${draft.values} />
      ${errorNotice(draft.error)}
      <button class="primary">${submit}</button>
      <p class="note">${NOTES[kind]}</p>
    </form>`;
}

function Progress({ draft }) {
  const items = useUploadsIn(draft.directory);
  return html`<p role="status">${draft.progress}</p><${UploadList} items=${items} />`;
}

export function SendPage({ me, rest }) {
  const kind = me.links.includes("share") && !(rest === "/request" && me.links.includes("request")) ? "share" : "request";
  const { value: terms, error } = useAnswer("/api/links");
  const draft = useDraft(kind);
  return html`
    <div class="send">
      <div class="page-head"><h1 tabindex="-1">${TABS[kind][1]}</h1></div>
      ${me.links.length > 1 && html`
        <nav class="tabs" aria-label="Send or request">
          ${Object.entries(TABS).map(([key, [href, label]]) => html`
            <a href=${href} aria-current=${key === kind ? "page" : null}>${label}</a>`)}
        </nav>`}
      ${errorNotice(error)}
      ${draft.progress ? html`<${Progress} draft=${draft} />`
        : terms ? html`<${Form} key=${kind} draft=${draft} terms=${terms} />` : !error && loading()}
    </div>
    ${draft.created && html`<${Created} link=${draft.created} onClose=${() => draft.update({ created: null })} />`}`;
}
