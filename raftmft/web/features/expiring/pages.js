// The page of everything that expires soon, with the action that renews each item.

import { useAnswer } from "../../api.js";
import { LongList, useLongList } from "../../pages/long-list.js";
import { html } from "../../preact.js";
import { quoted } from "../../shared/format.js";
import { T } from "../../texts.js";
import {
  buttons, emptyState, Filter, href, Input, link, PagedTable, section, text, tonedBadge, when,
} from "../../widgets.js";

const PERIODS = ["7d", "30d", "90d", "365d"];
const TONES = { expired: "bad", urgent: "warn", later: "idle" };
/** The page of each kind of owner, unless it has the same name. */
const PLACES = {
  administrator: "admins", gateway: "gateways", "backup-target": "target", cluster: "certificates",
  acme: "certificates", "ftps-clients": "client-cas", syslog: "audit",
  "AS2 identity": "as2-identity", "AS2 partner": "as2-partner",
};
const FIXES = {
  "user account": "userExtend", "user ssh-key": "keyAdd", "user api-key": "apiKeyCreate",
  "user password": "userInvite",
  "user invitation": "userInvite", "administrator invitation": "adminInvite", "gateway token": "gatewayToken",
  "AS2 identity certificate": "identityCertificateAdd", "AS2 partner certificate": "partnerCertificateAdd",
};

const wrapped = (content) => html`<span class="expiry">${content}</span>`;
const stateOf = ({ expired, urgent }) => (expired ? "expired" : urgent ? "urgent" : "later");
const ownerOf = (_, { owner, name }) =>
  wrapped(link(`${T.expiring.owners[owner] ?? owner} ${name}`.trim(), PLACES[owner] ?? owner, { name }));

const COLUMNS = {
  expiry_what: (_, { what }) => wrapped(text(what[0].toUpperCase() + what.slice(1))),
  state: (_, item) => tonedBadge(TONES[stateOf(item)], T.expiring.states[stateOf(item)]),
  expires: (end) => when(end),
  expiry_fix: (_, { fix }) => wrapped(text(fix)),
  actions: (_, { owner, kind, name }) => buttons([FIXES[`${owner} ${kind}`]], { name }, name),
};

function Expiring({ query: { within = "30d", text: contains } }) {
  const list = useLongList("/expiring", "items", ["expires"], "", { within });
  const unchecked = () =>
    list.value.answer.unchecked.map((line) => html`<p class="notice warn">${text(T.expiring.unchecked(line))}</p>`);
  return html`
    <${Filter}>
      <${Input} name="within" choices=${[...new Set([...PERIODS, within])]}
        words=${T.expiring.period} value=${within} />
      <${Input} name="text" label=${T.expiring.search} hint=${null} value=${contains} />
    <//>
    <${LongList} list=${list} label=${T.pages.expiring} above=${unchecked} filter=${false}
      empty=${emptyState(...T.expiring.none)} columns=${{ expiry_of: ownerOf, ...COLUMNS }}
      words="expiring --within ${quoted(within)}" />`;
}

/** The items of the user with this name, if there are any. */
export function ExpiringOf({ user }) {
  const items = useAnswer("/expiring", { user }).value?.items;
  return items?.length > 0 && html`
    ${section(T.pages.expiring)}
    <${PagedTable} by="expiry" label=${T.pages.expiring} rows=${items} filter=${false} columns=${COLUMNS} />`;
}

export const PAGES = { expiring: { component: Expiring, section: "keys", after: "retention", managers: true } };
export const PROBLEMS = { expiring: ["warn", () => href("expiring")] };
