// The Send page: sends files from this device, or asks other people for files.

import { api } from "../api.js";
import { valuesOf } from "../fields.js";
import { ChooseFolderDialog } from "../files/dialogs.js";
import { grouped } from "../grouping.js";
import { shownPath } from "../paths.js";
import { size } from "../shared/format.js";
import { counted } from "../shared/phrases.js";
import { html, useEffect, useMemo, useRef, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { UploadButtons, useDrop, useUploadsIn } from "../uploads/area.js";
import { UploadList } from "../uploads/panel.js";
import { errorNotice, icon, iconButton, loading, text } from "../widgets.js";
import { Created } from "./dialog.js";
import { topOf, useDraft } from "./draft.js";
import { defaultPeriod, linkBody, LinkFields, obstacleOf, periods, useSubmitLabel } from "./form.js";
import { readersNotice, useReaders } from "./readers.js";

const TABS = { share: ["#/send", "Send files"], request: ["#/send/request", "Request files"] };
const WITH_FOLDERS = { mayCreateFolders: true };
const STAGES = { preparing: "Sending…", uploading: "Keep this tab open until all files are uploaded.",
                 scanning: "Waiting for the security scan of your files…" };
const UPLOAD_FAILED = "Nothing has been sent, because an upload has failed. Retry it, or go back and remove the file.";

/** Returns a ref whose element takes the focus whenever there is a new `reason`, which also scrolls to it. */
function useFocusFor(reason) {
  const element = useRef();
  useEffect(() => void (reason && element.current.focus()), [reason]);
  return element;
}

/** One chosen file, or a folder with its `files`. */
function Chosen({ path, files, onRemove }) {
  const [name, { problem }] = [shownPath(path).slice(1), files[0]];
  const sizes = files.filter(({ file }) => file).map(({ file }) => file.size);
  const isFolder = files[0].path !== path || !sizes.length;
  return html`
    <li>
      ${icon(problem ? "warn" : isFolder ? "dir" : "file")}
      <span>
        ${text(name)}
        ${isFolder && html`<small>${counted(sizes.length, "file")}</small>`}
        ${problem && html`<small class="problem">${text(problem)}</small>`}
      </span>
      <small>${size(sizes.reduce((sum, bytes) => sum + bytes, 0))}</small>
      ${iconButton("bad", `Remove ${name}`, onRemove)}
    </li>`;
}

function Chooser({ draft }) {
  const take = async (found) => draft.add(await found);
  const isOver = useDrop(WITH_FOLDERS, take);
  // A file with a problem has its own row, so that the rest of its folder can be sent without it.
  const rowOf = ({ path, problem }) => (problem ? path : topOf(path));
  const rows = useMemo(() => [...grouped(draft.files, rowOf)], [draft.files, draft.error]);
  return html`
    <div class="drop-zone ${isOver ? "over" : ""}">
      ${icon("upload")}
      <strong>Drop files or folders here</strong>
      <div class="buttons"><${UploadButtons} target=${WITH_FOLDERS} verb="Choose" take=${take} /></div>
    </div>
    ${rows.length > 0 && html`
      <ul class="chosen" aria-label="Files to send">
        ${rows.map(([path, files]) => html`
          <${Chosen} key=${path} path=${path} files=${files} onRemove=${() => draft.remove(path)} />`)}
      </ul>`}`;
}

/** Says where the files will be stored, and for how long. */
function storageNote({ kind, folder }, terms, period) {
  if (folder) return html`The files arrive in <strong>Files${folder !== "/" && text(shownPath(folder))}</strong>.`;
  if (kind === "request") {
    return "Other users cannot see the files. You find them on the Links page, until you move or delete them.";
  }
  const length = Object.fromEntries(periods(terms.max_days))[period];
  return html`The files are stored privately, and <strong>deleted after ${length}</strong>, when the link expires.`;
}

function Form({ draft, terms }) {
  const { kind } = draft;
  const [submit, onInput] = useSubmitLabel(terms, draft.values.recipients);
  const notice = useFocusFor(draft.error);
  const readers = useReaders(draft.folder);
  const [isChoosing, setChoosing] = useState(false);
  const [period, setPeriod] = useState(draft.values.expires ?? defaultPeriod(terms));
  function remember(event) {
    onInput(event);
    draft.values = valuesOf(event.currentTarget);
    setPeriod(draft.values.expires);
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
      <${LinkFields} kind=${kind} terms=${terms} values=${draft.values} isMailed=${submit === "Send"} />
      <div class="storage-note">
        <p role="status">${storageNote(draft, terms, period)}</p>
        ${readersNotice(readers)}
        ${kind === "request" && html`
          <div class="buttons">
            <button type="button" onClick=${() => setChoosing(true)}>
              ${draft.folder ? "Choose another folder" : "Receive in a folder"}
            </button>
            ${draft.folder && html`
              <button type="button" onClick=${() => draft.update({ folder: null })}>Receive privately</button>`}
          </div>`}
      </div>
      <div ref=${notice} tabindex="-1">${errorNotice(draft.error)}</div>
      <button class="primary" disabled=${readers.isLoading}>${submit}</button>
      ${!terms.can_mail && html`
        <p class="note">This server does not send links by email, so you get one to pass on yourself.</p>`}
    </form>
    ${isChoosing && html`
      <${ChooseFolderDialog} start=${draft.folder ?? "/"} onChosen=${(folder) => draft.update({ folder })}
        onClose=${() => setChoosing(false)} />`}`;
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

async function loadTerms() {
  const terms = await api("GET", "/api/links");
  return { ...terms, obstacle: obstacleOf(terms) };
}

export function SendPage({ me, rest }) {
  const wantsRequest = rest === "/request" && me.links.includes("request");
  const kind = me.links.includes("share") && !wantsRequest ? "share" : "request";
  const { value: terms, error } = useLoaded(kind, loadTerms);
  const draft = useDraft(kind);
  function content() {
    if (draft.stage) return html`<${Progress} key=${kind} draft=${draft} />`;
    if (error) return errorNotice(error);
    if (!terms) return loading();
    if (terms.obstacle) return html`<p class="notice warn">${terms.obstacle}</p>`;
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
