// The Links page, which lists the share links and request links of all users, and the record of one link.

import { MANAGER } from "../actions.js";
import { ask, useAnswer, useLoaded } from "../api.js";
import { html, Panel, useContext } from "../preact.js";
import { quoted, size } from "../shared/format.js";
import { T } from "../texts.js";
import {
  buttons, emptyState, facts, Filter, href, Input, link, List, Loaded, PAGE_ROWS, pageActions, pager, section, Table,
  text, when,
} from "../widgets.js";

const aboutLink = ({ id, path }) => `${path} (${id})`;
const pageOf = ({ id }) => href("link", { id });
export const subject = (_, one) => link(T.links.subject(one), "link", { id: one.id });
const owner = (name, one) => (one.owner_removed ? T.links.removed(name) : link(name, "user", { name }));

export const Links = ({ query }) => html`
  <${Filter}>
    <${Input} name="user" label=${T.links.findUser} value=${query.user} />
    <${Input} name="search" label=${T.links.search} hint=${null} value=${query.search} />
    <${Input} name="all" type="checkbox" label=${T.links.all} hint=${null} value=${!!query.search || query.all === "true"} />
  <//>
  <${query.search || query.all === "true" ? History : Active} ...${query} />`;

/** The node limits the work of one request, so a page can be empty although older links match. */
async function loadHistory(query) {
  const page = await ask("GET", "/link-history", { query });
  return page.next && !page.links.length ? loadHistory({ ...query, before: page.next }) : page;
}

function History({ user, search, before }) {
  const query = { user, search, before, limit: PAGE_ROWS };
  const state = useLoaded(JSON.stringify(query), () => loadHistory(query));
  const options = Object.entries({ user, search }).map(([key, value]) => (value ? ` --${key} ${quoted(value)}` : ""));
  return html`<${Loaded} state=${state} words="link list --all${options.join("")}" show=${({ links, next }) => html`
    <${Table} label=${T.pages.links} rows=${links} open=${pageOf} primary=${["path", "user"]} sort=${false}
      filter=${false} searched=${!!(user || search || before)} empty=${emptyState(...T.empty.links)} columns=${{
        id: String, path: subject, user: owner, kind: null, created: (time) => when(time),
        link_recipients: (_, one) => T.links.recipients(one),
        link_use: (_, one) => T.links.use(one), state: (_, one) => T.links.state(one),
      }} />
    ${pager("before", next)}`} />`;
}

const part = (label, rows, columns) => html`
  ${section(label)}
  ${rows.length ? html`<${Table} label=${label} rows=${rows} sort=${false} filter=${false} columns=${columns} />`
    : html`<p>${T.links.unused}</p>`}`;

export function Link({ query: { id = "?", page } }) {
  const state = useAnswer(`/links/${encodeURIComponent(id)}`, { page });
  const seesAudit = useContext(Panel).role !== MANAGER;
  const file = { path: null, size: (bytes) => size(bytes) };
  return html`<${Loaded} state=${state} words="link show ${quoted(id)}" show=${(one) => html`
    ${!one.ended && pageActions(buttons(["linkRevoke"], one, aboutLink(one)))}
    <h2 class="subject">${text(T.links.subject(one))}</h2>
    ${facts({
      user: owner(one.user, one), kind: one.kind, path: one.location, state: one.problem ?? T.links.state(one),
      created: when(one.created), ...(one.ended ? { link_ended: when(one.ended) } : { expires: when(one.expires) }),
      protection: T.links.protection(one), link_use: T.links.use(one),
    })}
    ${part(T.labels.link_recipients, one.recipients, {
      email: null, link_mail: (_, to) => T.links.mail(to), link_files: (_, to) => to.files,
      ...(one.kind === "share" && { link_started: (_, to) => to.downloads }),
      link_last_use: (_, to) => to.last_used && when(to.last_used),
    })}
    ${part(T.links.uses[one.kind], one.uses, {
      time: (time) => when(time), visitor: (_, use) => T.links.visitor(use.email, use.name), ...file,
    })}
    ${one.kind === "share" && part(T.links.offered, one.files, file)}
    ${one.files_truncated && html`<p class="notice">${T.links.truncated}</p>`}
    ${pager("page", one.more && Number(page ?? 1) + 1)}
    ${seesAudit && html`<p class="links">${link(T.pages.audit, "audit", { kind: "share_link", user: one.user })}</p>`}`} />`;
}

const Active = ({ user, after }) => html`
  <${List} path="/links" of="links" query=${{ user, after }} pagedBy="id" label=${T.pages.links} words="link list"
    open=${pageOf} primary=${["path", "user"]}
    tone=${({ problem }) => problem && "warn"} searched=${!!user} filter=${false}
    select=${{ key: ({ id }) => id, about: aboutLink, actions: ["linkRevoke"] }}
    empty=${emptyState(...T.empty.links)} columns=${{
      id: String,
      path: subject,
      user: owner,
      kind: null,
      expires: (time) => when(time),
      protection: (_, one) => T.links.protection(one, 1),
      link_use: (_, one) => T.links.use(one),
      problem: (problem, { warnings }) => (problem ? text(problem) : warnings.length > 0 && html`
        <details>
          <summary>${T.links.warnings(warnings)}</summary>
          ${warnings.map((warning) => html`<p>${text(warning)}</p>`)}
        </details>`),
      actions: (_, one) => buttons(["linkRevoke"], one, aboutLink(one)),
    }} />`;
