// The pages for LDAP and Active Directory servers that authenticate users.

import { useAnswer } from "../api.js";
import { html } from "../preact.js";
import { quoted } from "../shared/format.js";
import { T } from "../texts.js";
import { buttons, emptyState, facts, lines, link, List, Loaded, pageActions, word } from "../widgets.js";

export const Directories = () => html`
  ${pageActions(buttons(["directoryAdd"]))}
  <${List} path="/directories" of="directories" label=${T.pages.directories} words="directory list"
    select=${{ key: ({ name }) => name, actions: ["directoryRemove"] }}
    empty=${emptyState(...T.empty.directories, buttons(["directoryAdd"]))} columns=${{
    name: (name) => link(name, "directory", { name }),
    kind: word,
    servers: (all) => all.join(", "),
    note: null,
  }} />`;

export function Directory({ query: { name = "?" } }) {
  const show = (directory) => {
    const { name, kind, ca_certificate, has_bind_password, servers, group_map, template, ...rest } = directory;
    return html`
      ${facts({ kind: word(kind), ...Object.fromEntries(Object.entries(rest).filter(([, value]) => value !== "")),
        bind_password: has_bind_password, ca_certificate: !!ca_certificate, servers: lines(T.labels.servers, servers),
        group_map: lines(T.labels.group_map, group_map), template: lines(T.labels.template, template) })}
      ${pageActions(buttons(["directoryTest", "directorySet", "directoryRemove"], directory, name))}`;
  };
  return html`<${Loaded} state=${useAnswer(`/directories/${encodeURIComponent(name)}`)} show=${show}
    words="directory show ${quoted(name)}" />`;
}
