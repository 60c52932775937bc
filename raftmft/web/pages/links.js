// The Links page, which lists the share links and request links of all users.

import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, emptyState, Filter, href, Input, link, List, text, when } from "../widgets.js";

const aboutLink = ({ id, path }) => `${path} (${id})`;

export const Links = ({ query: { user, after } }) => html`
  <${Filter}><${Input} name="user" label=${T.links.findUser} value=${user} /><//>
  <${List} path="/links" of="links" query=${{ user, after }} pagedBy="id" label=${T.pages.links} words="link list"
    open=${(one) => href("audit", { kind: "share_link", user: one.user })} primary=${["path", "user"]}
    tone=${({ problem }) => problem && "warn"} searched=${!!user} filter=${false}
    select=${{ key: ({ id }) => id, about: aboutLink, actions: ["linkRevoke"] }}
    empty=${emptyState(...T.empty.links)} columns=${{
      id: String,
      path: null,
      user: (name) => link(name, "user", { name }),
      kind: null,
      expires: (time) => when(time),
      protection: (_, one) => T.links.protection(one),
      link_use: (_, one) => T.links.use(one),
      problem: (problem, { warnings }) => (problem ? text(problem) : warnings.length > 0 && html`
        <details>
          <summary>${T.links.warnings(warnings)}</summary>
          ${warnings.map((warning) => html`<p>${text(warning)}</p>`)}
        </details>`),
      actions: (_, one) => buttons(["linkRevoke"], one, aboutLink(one)),
    }} />`;
