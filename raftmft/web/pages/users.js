// The Users and User CAs pages: accounts, credentials, and effective rights and limits.

import { MANAGER, mayDo } from "../actions.js";
import { useAnswer } from "../api.js";
import { ExpiringOf } from "../features/expiring/pages.js";
import { UserActivity } from "../overview/activity.js";
import { html, Panel, useContext } from "../preact.js";
import { quoted } from "../shared/format.js";
import { T } from "../texts.js";
import {
  buttons, code, dropdown, emptyState, facts, Filter, href, Input, link, List, Loaded, pageActions, PagedTable, section,
  Table, text, when,
} from "../widgets.js";
import { invitationFact } from "./invitations.js";
import { loginBadge, LoginCheck } from "./login-check.js";
import { ActiveLinks, Automation, RecentTransfers, UserProblems } from "./partner.js";
import { folderLink, Grants, groupLinks, limit, quota, termsOf, used } from "./terms.js";

const UNUSED_DAYS = ["", "30", "90", "180", "365"];
const DAY_S = 86_400;
const MAX_LISTED_FOLDERS = 3;
export const OTHER_WAYS_TO_ADD = ["usersInvite", "userAdd", "userImport"];

/** The display name and the address, unless they repeat the user name. */
function personOf({ name, display_name, email }) {
  const parts = [display_name, email].filter((part) => part && part.toLowerCase() !== name.toLowerCase());
  return parts.map((part) => html`<small class="about-user">${text(part)}</small>`);
}

/** A user's `files`, `used_bytes` and quota concern only the home, which a grant at / replaces. */
function homeOf(user) {
  if (user.files || user.used_bytes) return T.homeUsage(user.files, used(user.used_bytes, user));
  return user.has_home === false ? T.noHome : T.emptyHome;
}

function folderLinks(names) {
  if (names.length > MAX_LISTED_FOLDERS) return T.folderCount(names.length);
  return names.length ? names.map((name, index) => [index > 0 && ", ", folderLink(name)]) : T.none;
}

export function Users({ query: { text: contains, unused = "", after } }) {
  const query = { contains, after, unused_s: unused && unused * DAY_S };
  const onboard = mayDo(useContext(Panel).role, MANAGER)
    && html`<a class="button" href=${href("onboard")}>${T.pages.onboard}</a>`;
  const invite = html`<a class="button" href=${href("onboard", { kind: "person" })}>${T.invitePerson}</a>`;
  const otherWays = dropdown(T.otherWaysToAdd, invite, buttons(OTHER_WAYS_TO_ADD));
  return html`
    ${onboard && pageActions(onboard, otherWays)}
    <${Filter}>
      <${Input} name="text" label=${T.findPerson} value=${contains} />
      <${Input} name="unused" choices=${[...new Set([...UNUSED_DAYS, unused])]} words=${T.partner.unusedDays}
        value=${unused} />
    <//>
    <${List} path="/users" of="users" query=${query} searched=${!!(contains || unused)}
      pagedBy="name" label=${T.pages.users}
      sortBy=${{ name: ({ name }) => name, home_usage: (user) => user.used_bytes,
        home_quota: (user) => user.quota_bytes }}
      words="user list${unused && ` --unused ${Number(unused)}d`}"
      sorts=${{ name: "name", last_login: "last_login", sessions: "sessions", home_usage: "used_bytes",
        home_quota: "quota_bytes" }}
      select=${{ key: ({ name }) => name, subject: ({ name }) => ({ name }),
        actions: ({ enabled }) => ["selectedInvite", enabled ? "userDisable" : "userEnable", "userRemove"] }}
      empty=${emptyState(...T.empty.users, onboard)} columns=${{
        name: (name, user) => [link(name, "user", { name }), personOf(user)],
        state: (_, user) => loginBadge(user),
        last_login: (last) => when(last),
        groups: groupLinks,
        credentials: (_, user) => T.credentials(user),
        own_folders: (_, { shared_folders: names }) => (names ? folderLinks(names) : ""),
        home_usage: (_, user) => homeOf(user),
        home_quota: (_, user) => quota(user.quota_bytes),
        sessions: null,
      }} />`;
}

const passwordDates = ({ password_changed, password_expires, password_expired }) => ({
  ...(password_changed && { password_changed: when(password_changed) }),
  ...(password_expires && { [password_expired ? "password_expired" : "password_expires"]: when(password_expires) }),
});

export function User({ query: { name = "?", at } }) {
  const { role } = useContext(Panel);
  const seesAll = role !== MANAGER;
  const overview = useAnswer(`/users/${encodeURIComponent(name)}/overview`);
  const folders = overview.value?.folders.map((folder, index) => [index > 0 && ", ", folderLink(folder)]);
  const partners = overview.value?.as2_partners?.map((name, index) =>
    [index > 0 && ", ", mayDo(role, "operator") ? link(name, "as2-partner", { name }) : name]);
  const show = (user) => {
    const { name, has_password, has_totp, read_only, sessions } = user;
    return html`
      <${UserProblems} overview=${overview} />
      <${ExpiringOf} user=${name} />
      <${LoginCheck} key=${user.name} name=${user.name} />
      ${section(T.partner.account)}
      ${facts({ ...(user.display_name && { display_name: user.display_name }), ...(user.email && { email: user.email }),
        ...(user.former_names?.length > 0 && { former_names: user.former_names.join(", ") }),
        state: loginBadge(user), last_login: when(user.last_login),
        ...(user.last_address && { last_address: user.last_address }), has_password, ...passwordDates(user),
        has_totp, read_only, sessions,
        groups: groupLinks(user.groups), ...(folders?.length > 0 && { own_folders: folders }),
        ...(partners?.length > 0 && { as2_partners: partners }),
        home_usage: homeOf(user), home_quota: quota(user.quota_bytes), ...termsOf(user), ...invitationFact(user),
        ...(user.must_enroll && { has_totp: T.mustEnroll }),
        ...(user.recovery_codes > 0 && { recovery_codes: user.recovery_codes }) })}
      <p class="links">
        ${link(T.pages.sheet, "sheet", { name })}
        ${seesAll && link(T.pages.files, "files", { path: `/${name}` })}
        ${link(T.pages.sessions, "sessions", { text: name })}
        ${seesAll && link(T.pages.audit, "audit", { user: name })}
      </p>
      ${pageActions(buttons(["userSet", !user.directory && "userInvite",
        (user.invitation || user.invited) && "userUninvite",
        "totpEnable", has_totp && "totpDisable",
        "userRename", "accessRevoke", user.enabled ? "userDisable" : "userEnable", "userRemove"], user, name))}
      <${UserActivity} user=${name} />
      <${RecentTransfers} user=${name} />
      <${Automation} overview=${overview.value} />
      <${ActiveLinks} user=${name} />
      ${section(T.labels.keys, buttons(["keyAdd"], { name }, name))}
      <${Table} label=${T.labels.keys} rows=${user.keys} empty=${emptyState(...T.empty.keys)} select=${{
        key: ({ fingerprint }) => fingerprint, actions: ["keyRemove"],
        subject: ({ fingerprint }) => ({ name, fingerprint }),
      }} columns=${{
        fingerprint: code,
        type: (_, { key }) => key.split(" ")[0],
        comment: (_, { key }) => key.split(" ").slice(2).join(" "),
        from: (networks) => networks.join(", ") || T.anywhere,
        expires: (end) => when(end),
        actions: (_, { fingerprint }) => buttons(["keyRemove"], { name, fingerprint }, fingerprint),
      }} />
      <${ApiKeys} name=${name} />
      ${seesAll && html`<${Grants} kind="user" holder=${user} />`}`;
  };
  const state = useAnswer(`/users/${encodeURIComponent(name)}`);
  return html`
    <div class="partner">
      <${Loaded} state=${state} show=${show} words="user show ${quoted(name)}" />
      ${state.value && html`<${Effective} name=${name} at=${at} />`}
    </div>`;
}

function ApiKeys({ name }) {
  const show = ({ api_keys: keys }) => html`
    <${Table} label=${T.labels.api_keys} rows=${keys} empty=${emptyState(...T.empty.apiKeys)} columns=${{
      name: null,
      id: (id) => code(String(id)),
      since: (_, { created }) => when(created),
      by: null,
      expires: (end) => when(end),
      last_used: (last) => when(last),
      actions: (_, key) => buttons(["apiKeyRevoke"], { name, id: key.id }, key.name),
    }} />`;
  return html`
    ${section(T.labels.api_keys, buttons(["apiKeyCreate"], { name }, name))}
    <${Loaded} state=${useAnswer(`/users/${encodeURIComponent(name)}/api-keys`)} show=${show}
      words="user api-key list ${quoted(name)}" />`;
}

function Effective({ name, at }) {
  const show = ({ rules, limits, protocols, start_directory = "/" }) => html`
    <${PagedTable} label=${T.rightsInForce} rows=${rules} columns=${{
      path: null,
      folder: (folder) => (folder ? folderLink(folder) : T.home),
      rights: (rights) => rights.join(", ") || T.none,
      granted_at: (_, { rule }) => rule,
      of: (_, { groups }) => (groups.length ? groupLinks(groups) : T.itself),
    }} />
    <h2>${T.limitsInForce}</h2>
    <p>${T.protocolsInForce(protocols)} ${start_directory !== "/" && T.startsIn(start_directory)}</p>
    <${Table} label=${T.limitsInForce} rows=${limits} empty=${emptyState(...T.empty.limits)} columns=${{
      limit: (key) => T.labels[key],
      value: (value, row) => limit(row.limit, value),
      of: (holder) => (holder === "user" ? T.itself : holder),
    }} />`;
  return html`
    <h2>${T.rightsInForce}</h2>
    <${Filter}>
      <input type="hidden" name="name" value=${name} />
      <${Input} name="at" label=${T.atPath} hint=${null} value=${at} />
    <//>
    <${Loaded} state=${useAnswer(`/users/${encodeURIComponent(name)}/effective`, { path: at })} show=${show}
      words="user show --effective ${[name, at].filter(Boolean).map(quoted).join(" ")}" />`;
}

export const Authorities = () => html`
  ${pageActions(buttons(["caAdd"]))}
  <${List} path="/user-cas" of="user_cas" label=${T.pages.authorities} words="user-ca list"
    select=${{ key: ({ name }) => name, subject: ({ name }) => ({ name }), actions: ["caRemove"] }}
    empty=${emptyState(...T.empty.authorities, buttons(["caAdd"]))} columns=${{
    name: null,
    fingerprint: code,
    since: (since) => when(since),
    revoked: (all) => all.join(", "),
    actions: (_, { name }) => buttons(["caRevoke", "caRemove"], { name }, name),
  }} />`;
