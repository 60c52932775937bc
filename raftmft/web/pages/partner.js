// The parts of a user's page that come from other areas: problems, automation, transfers and links.

import { useAnswer } from "../api.js";
import { ProblemList } from "../attention.js";
import { html } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { badge, errorNotice, href, link, section, Table, when, word } from "../widgets.js";
import { subject } from "./links.js";

const WORDS = T.partner;
const REASONS = Object.keys(WORDS.reasons);
const MAX_ROWS = 5;
/** The lists of the overview, which are named like their pages, and the page of one item. */
const KINDS = { rules: "rule", jobs: "job", expectations: "expectation" };

/** Shows a failure, unless the role may not use the route. */
function Part({ state: { time, error, value }, show }) {
  if (!time) return html`<span aria-busy="true" />`;
  if (!error) return show(value);
  return error.status === 403 ? null : errorNotice(error.message);
}

export const UserProblems = ({ overview }) => html`
  <${Part} state=${overview}
    show=${({ problems }) => problems.length > 0 && html`<${ProblemList} problems=${problems} />`} />`;

export function Automation({ overview }) {
  const visible = Object.keys(KINDS).filter((key) => overview?.[key]);
  const rows = visible.flatMap((key) => overview[key].items.map((item) => ({ ...item, kind: KINDS[key] })))
    .sort((a, b) => REASONS.indexOf(a.reason) - REASONS.indexOf(b.reason));
  const longer = visible.filter((key) => overview[key].total > overview[key].items.length);
  if (!rows.length) return null;
  return html`
    ${section(WORDS.automation)}
    <${Table} label=${WORDS.automation} rows=${rows} sort=${false} columns=${{
      name: (name, { kind }) => link(name, kind, { name }),
      state: badge,
      kind: (kind) => WORDS.kinds[kind],
      item_summary: (_, item) => item.text,
      applies_by: (_, { reason }) => WORDS.reasons[reason],
    }} />
    ${longer.length > 0 && html`
      <p class="links">
        ${longer.map((key) => link(WORDS.allOf(overview[key].total, key), key, { user: overview.name }))}
      </p>`}`;
}

export function RecentTransfers({ user }) {
  const show = ({ transfers, indexing }) => html`
    ${section(WORDS.recent, link(WORDS.allTransfers, "transfers", { user }))}
    ${indexing && html`<p class="note">${WORDS.indexing}</p>`}
    <${Table} label=${WORDS.recent} rows=${transfers} sort=${false} open=${({ id }) => href("transfer", { id })}
      empty=${WORDS.noTransfers} tone=${(one) => [one.result, one.delivery].includes("failed") && "bad"} columns=${{
        file: (_, { name }) => name || T.transfers.unnamed,
        time: (time) => when(time),
        kind: word,
        size: (bytes) => (bytes === null ? "" : size(bytes)),
        result: badge,
        ...(transfers.some((one) => one.delivery) && { delivery: (delivery) => delivery && badge(delivery) }),
        ...(transfers.some((one) => one.reason) && { reason: null }),
      }} />`;
  // The filter also selects removed users of this name.
  const showOwn = (answer) => show({ ...answer, transfers: answer.transfers.filter((one) => one.account !== null) });
  return html`<${Part} state=${useAnswer("/transfers", { user, limit: MAX_ROWS })} show=${showOwn} />`;
}

export function ActiveLinks({ user }) {
  const show = ({ links }) => links.length > 0 && html`
    ${section(T.pages.links, link(WORDS.allLinks, "links", { user }))}
    <${Table} label=${T.pages.links} rows=${links} sort=${false} open=${({ id }) => href("link", { id })}
      tone=${({ problem }) => problem && "warn"} columns=${{
        path: subject, kind: null, expires: (time) => when(time), link_use: (_, one) => T.links.use(one),
        ...(links.some((one) => one.problem) && { problem: null }),
      }} />`;
  return html`<${Part} state=${useAnswer("/links", { user, limit: MAX_ROWS })} show=${show} />`;
}
