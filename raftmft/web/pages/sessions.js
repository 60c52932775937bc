// The Sessions and Bans pages.

import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, Filter, Input, link, List, PAGE_ROWS, when } from "../widgets.js";

export const Sessions = ({ query: { text: contains, after } }) => html`
  <${Filter}><${Input} name="text" label=${T.findSession} value=${contains} /><//>
  <${List} path="/sessions" of="sessions" query=${{ contains, after }} pagedBy="id" label=${T.pages.sessions}
    words="sessions list" columns=${{
      id: String,
      user: (name) => link(name, "user", { name }),
      address: null,
      member: null,
      since: (since) => when(since),
      method: null,
      actions: (_, session) => buttons(["sessionEnd"], session, `${session.user} (${session.id})`),
    }} />`;

export const Bans = () => html`
  ${buttons(["banAdd"])}
  <${List} path="/bans" of="bans" label=${T.pages.bans} words="ban list" columns=${{
    network: null,
    since: (since) => when(since),
    expires: (_, ban) => when(ban.until),
    by: null,
    reason: null,
    actions: (_, ban) => buttons(["banRemove"], ban, ban.network),
  }} />
  <h2>${T.attempts}</h2>
  <p>${T.mostAttempts(PAGE_ROWS)}</p>
  <${List} path="/attempts" of="attempts" query=${{ limit: PAGE_ROWS }} label=${T.attempts} words="ban attempts"
    columns=${{
      network: (network) => network ?? T.banned,
      user: null,
      count: null,
      until: (until) => when(until),
      actions: (_, { network }) => network && buttons(["banAdd"], { network }, network),
    }} />`;
