// The Links page of a signed-in user: the active links, what else still uses space, and the history.

import { api, useAnswer } from "../api.js";
import { FormDialog } from "../dialog.js";
import { useAttempt } from "../fields.js";
import { normalized, withoutStorage } from "../paths.js";
import { plain } from "../shared/format.js";
import { sentence } from "../shared/phrases.js";
import { html, useState } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { emptyState, errorNotice, icon, loading, text, toast, when } from "../widgets.js";
import { RevokeDialog } from "./changes.js";
import { headOf, LinkDetails } from "./details.js";
import { discardDraft, isBeingSent } from "./draft.js";
import { warningNotice } from "./form.js";
import { contentOf, endingOf, protectionOf, titleOf, useOf } from "./summary.js";

const HISTORY = "#/links/history";
const SEARCH_LABEL = "File name or address";

/** Returns the warnings that all working links have. The page shows them only once. */
function commonWarnings(links = []) {
  const working = links.filter(({ problem }) => !problem);
  return working[0]?.warnings.filter((warning) => working.every(({ warnings }) => warnings.includes(warning))) ?? [];
}

/** Without `onRevoke`, it is a row of the history. */
function Row({ link, common = link.warnings, onRevoke }) {
  const recipients = link.recipients.filter(({ withdrawn }) => !withdrawn || !onRevoke);
  const addresses = (some) => text(some.map(({ email }) => email).join(", "));
  const failed = recipients.filter(({ mail, withdrawn }) => mail === "failed" && !withdrawn);
  return html`
    <tr>
      <th scope="row">
        <a href="#/links/${link.id}">${text(titleOf(link))}</a>
        ${recipients.length > 0 && html`<small>To ${addresses(recipients)}</small>`}
        ${failed.length > 0 && html`<small class="link-problem">Not delivered to ${addresses(failed)}</small>`}
        ${link.ended ? link.content && html`<small>${contentOf(link)}</small>` : link.problem && html`
          <small class="link-problem">Not working. ${text(sentence(withoutStorage(link.problem)))}</small>`}
        ${link.warnings.filter((warning) => !common.includes(warning)).map((warning) => html`
          <small class="link-problem">${text(sentence(warning))}</small>`)}
      </th>
      <td data-label="Type" class="nowrap">${link.kind === "share" ? "Share" : "Request"}</td>
      <td data-label="Used" class="nowrap">${useOf(link)}</td>
      ${onRevoke ? html`
        <td data-label="Protection">${text(protectionOf(link))}</td>
        <td data-label="Expires">${when(link.expires)}</td>
        <td><button aria-label=${plain(`Revoke the link to ${titleOf(link)}`)} onClick=${onRevoke}>Revoke</button></td>`
      : html`
        <td data-label="Created">${when(link.created)}</td>
        <td data-label="State">${endingOf(link)} ${when(link.ended ?? link.expires)}</td>`}
    </tr>`;
}

/** The links of the history that match `filter`, a page at a time. The children precede a list that is not empty. */
function HistoryList({ filter, label, whenEmpty, children }) {
  async function load(position, signal) { // the server ends a long search early, also without a match
    const page = await api("GET", `/api/link-history?${new URLSearchParams({ ...filter, ...position })}`);
    return page.next && !page.links.length && !signal?.aborted ? load({ before: page.next }, signal) : page;
  }
  const first = useLoaded(label, (_, signal) => load({}, signal));
  const [later, setLater] = useState([]);
  const { error, isBusy, attempt } = useAttempt();
  if (!first.time || first.error) return errorNotice(first.error) ?? (whenEmpty && loading());
  const pages = [first.value, ...later];
  const links = pages.flatMap((page) => page.links);
  const before = pages.at(-1).next;
  if (!links.length) return whenEmpty;
  return html`
    ${children}
    <div class="list"><table class="rows link-list" aria-label=${label}>
      ${headOf(["File or folder", "Type", "Used", "Created", "State"])}
      <tbody>${links.map((link) => html`<${Row} key=${link.id} link=${link} />`)}</tbody>
    </table></div>
    ${errorNotice(error)}
    ${before && html`
      <p><button aria-disabled=${isBusy} onClick=${attempt(async () => setLater([...later, await load({ before })]))}>
        Show older links
      </button></p>`}`;
}

function History({ query }) {
  const { attempt } = useAttempt();
  const search = ({ q }) => location.assign(HISTORY + (q.trim() && `?${new URLSearchParams({ q: q.trim() })}`));
  return html`
    <div class="toolbar">
      <form role="search" class="find" onSubmit=${attempt(search)}>
        <div class="search">
          ${icon("search")}
          <input type="search" name="q" aria-label=${SEARCH_LABEL} placeholder=${SEARCH_LABEL} defaultValue=${query} />
        </div>
        <button>Search</button>
      </form>
    </div>
    <${HistoryList} label="History" filter=${query ? { q: query } : {}}
      whenEmpty=${emptyState("history", query ? "No link matches" : "The history is empty",
                             !query && "A link appears here when it has expired or was revoked.")} />`;
}

function DraftRow({ draft, onDiscard }) {
  const { value } = useAnswer(`${draft.href.replace(/\/?$/, "/")}?limit=3`);
  const names = value?.entries.map(({ name }) => name).join(", ") || "Draft";
  return html`
    <tr>
      <th scope="row">${text(names)}${value?.next && " and more"}</th>
      <td data-label="Kept until">${when(draft.expires)}</td>
      <td><button aria-label=${plain(`Discard ${names}`)} onClick=${onDiscard}>Discard</button></td>
    </tr>`;
}

/** The files that belong to no active link: those of ended links, and drafts. */
export function Leftovers({ onChanged }) {
  const { value, reload } = useAnswer("/api/drafts");
  const [discarding, setDiscarding] = useState();
  const drafts = value?.drafts.filter(({ id }) => !isBeingSent(id)) ?? [];
  async function discard() {
    await discardDraft(discarding);
    toast("The draft was discarded.");
    reload();
    onChanged?.();
  }
  return html`
    <${HistoryList} label="Ended links that still have files" filter=${{ stored: true }}>
      <h2>Ended links that still have files</h2>
    <//>
    ${drafts.length > 0 && html`
      <h2>Unsent drafts</h2>
      <div class="list"><table class="rows" aria-label="Unsent drafts">
        ${headOf(["Files", "Kept until", ""])}
        <tbody>${drafts.map((draft) => html`
          <${DraftRow} key=${draft.id} draft=${draft} onDiscard=${() => setDiscarding(draft.id)} />`)}
        </tbody>
      </table></div>`}
    ${discarding && html`
      <${FormDialog} title="Discard this draft?" submit="Discard" danger onSubmit=${discard}
        onClose=${() => setDiscarding()}>
        <p>Its files were sent to nobody, and are deleted from the server. An upload into it from another tab fails.</p>
      <//>`}`;
}

function ActiveLinks({ value, error, time, reload }) {
  const [revoking, setRevoking] = useState();
  const common = commonWarnings(value?.links);
  return html`
    ${errorNotice(error)}
    ${warningNotice("Check your links", common)}
    ${!value && !error && loading()}
    ${value?.links.length === 0 && emptyState("share", "You have no active links",
      "To create one, use the Send page, or the menu of a file or folder on the Files page.")}
    ${value?.links.length > 0 && html`
      <div class="list"><table class="rows link-list" aria-label="Your links">
        ${headOf(["File or folder", "Type", "Used", "Protection", "Expires", ""])}
        <tbody>
          ${[...value.links].reverse().map((link) => html`
            <${Row} key=${link.id} link=${link} common=${common} onRevoke=${() => setRevoking(link)} />`)}
        </tbody>
      </table></div>`}
    ${value && html`<${Leftovers} key=${time} />`}
    ${revoking && html`<${RevokeDialog} link=${revoking} onChanged=${reload} onClose=${() => setRevoking()} />`}`;
}

function AllLinks({ rest }) {
  const answer = useAnswer("/api/links");
  const isHistory = rest.startsWith("/history");
  const query = new URLSearchParams(rest.split("?")[1]).get("q") ?? "";
  return html`
    <div class="page-head"><h1 tabindex="-1">Links</h1></div>
    <p class="intro">Links let people without an account download your files, or send files to you.</p>
    ${answer.value && html`
      <nav class="tabs" aria-label="Active links or history">
        <a href="#/links" aria-current=${isHistory ? null : "page"}>Active</a>
        <a href=${HISTORY} aria-current=${isHistory ? "page" : null}>History</a>
      </nav>`}
    ${isHistory ? html`<${History} key=${query} query=${query} />` : html`<${ActiveLinks} ...${answer} />`}`;
}

export function LinksPage({ rest }) {
  const [, id, path = "/"] = rest.match(/^\/(\d+)(\/.*)?$/) ?? [];
  return id ? html`<${LinkDetails} key=${id} id=${id} path=${normalized(path)} />` : html`<${AllLinks} rest=${rest} />`;
}
