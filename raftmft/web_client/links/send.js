// The Send page: sends files from this device, or asks other people for files.

import { useAnswer } from "../api.js";
import { valuesOf } from "../fields.js";
import { nameOf } from "../paths.js";
import { size } from "../shared/format.js";
import { html, useEffect, useRef } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { useDrop, useUploadsIn } from "../uploads/area.js";
import { UploadList } from "../uploads/panel.js";
import { errorNotice, icon, iconButton, loading, text } from "../widgets.js";
import { Created } from "./dialog.js";
import { FOLDERS, hasFolderFor, useDraft } from "./draft.js";
import { linkBody, LinkFields, obstacleOf, useSubmitLabel } from "./form.js";

const TABS = { share: ["#/send", "Send files"], request: ["#/send/request", "Request files"] };
const NOTES = {
  share: `The files are stored in your folder “${FOLDERS.share}”, and stay there until you delete them.`,
  request: `The files arrive in a new folder in your folder “${FOLDERS.request}”.`,
};
const STAGES = { preparing: "Sending…", uploading: "Keep this tab open until all files are uploaded.",
                 scanning: "Waiting for the security scan of your files…" };
const UPLOAD_FAILED = "Nothing has been sent, because an upload has failed. Retry it, or go back and remove the file.";
const NO_FOLDER = "You cannot create folders at the top of your files. Use Share or Request files in the menu of a "
  + "file or folder on the Files page instead.";

/** Returns a ref whose element takes the focus whenever there is a new `reason`, which also scrolls to it. */
function useFocusFor(reason) {
  const element = useRef();
  useEffect(() => void (reason && element.current.focus()), [reason]);
  return element;
}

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
            ${icon(one.problem ? "warn" : "file")}
            <span>
              ${text(nameOf(one.path))}${one.problem && html`<small class="problem">${text(one.problem)}</small>`}
            </span>
            <small>${size(one.file.size)}</small>
            ${iconButton("bad", `Remove ${nameOf(one.path)}`, () => draft.remove(one))}
          </li>`)}
      </ul>`}`;
}

function Form({ draft, terms }) {
  const { kind } = draft;
  const [submit, onInput] = useSubmitLabel(terms, draft.values.recipients);
  const notice = useFocusFor(draft.error);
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
      <div ref=${notice} tabindex="-1">${errorNotice(draft.error)}</div>
      <button class="primary">${submit}</button>
      <p class="note">
        ${!terms.can_mail && "This server does not send links by email, so you get one to pass on yourself. "}
        ${NOTES[kind]}
      </p>
    </form>`;
}

function Progress({ draft }) {
  const items = useUploadsIn(draft.directory);
  const status = useFocusFor(true);
  const hasFailed = items.some(({ state }) => state === "failed");
  return html`
    <p ref=${status} role="status" tabindex="-1" class=${hasFailed ? "notice bad" : ""}>
      ${hasFailed ? UPLOAD_FAILED : STAGES[draft.stage]}
    </p>
    <${UploadList} items=${items} />
    ${draft.stage !== "preparing" && html`<p><button onClick=${() => draft.cancel()}>Cancel and go back</button></p>`}`;
}

export function SendPage({ me, rest }) {
  const wantsRequest = rest === "/request" && me.links.includes("request");
  const kind = me.links.includes("share") && !wantsRequest ? "share" : "request";
  const { value: terms, error } = useAnswer("/api/links");
  const folder = useLoaded(kind, () => hasFolderFor(kind));
  const draft = useDraft(kind);
  function content() {
    if (draft.stage) return html`<${Progress} key=${kind} draft=${draft} />`;
    if (error) return errorNotice(error);
    if (!terms || !folder.time) return loading();
    const obstacle = folder.value === false ? NO_FOLDER : obstacleOf(terms);
    if (obstacle) return html`<p class="notice warn">${obstacle}</p>`;
    return html`<${Form} key=${kind} draft=${draft} terms=${terms} />`;
  }
  return html`
    <div class="send">
      <div class="page-head"><h1 tabindex="-1">${TABS[kind][1]}</h1></div>
      ${me.links.length > 1 && html`
        <nav class="tabs" aria-label="Send or request">
          ${Object.entries(TABS).map(([key, [href, label]]) => html`
            <a href=${href} aria-current=${key === kind ? "page" : null}>${label}</a>`)}
        </nav>`}
      ${content()}
    </div>
    ${draft.created && html`<${Created} link=${draft.created} onClose=${() => draft.update({ created: null })} />`}`;
}
