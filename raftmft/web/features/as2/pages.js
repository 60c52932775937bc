// The pages for AS2 identities and partners: all of them, one, and a partner's connection sheet.

import { ROUTES } from "./actions.js";
import { filled, Message, Messages } from "./messages.js";
import { useAnswer } from "../../api.js";
import { REFUSAL_COLUMNS } from "../../pages/login-check.js";
import { LongList, useLongList } from "../../pages/long-list.js";
import { html } from "../../preact.js";
import { quoted, size } from "../../shared/format.js";
import { sentence, T } from "../../texts.js";
import {
  badge, buttons, code, download, emptyState, errorNotice, facts, href, link, Loaded, oneOrAll, pageActions, section,
  Table, text, tonedBadge, warningsOf, when,
} from "../../widgets.js";

const WORDS = T.as2;
const MAX_LINKS = 20;
const TONES = { active: "good", scheduled: "busy", accepted: "idle", expired: "warn" };

const linkTo = (page) => (name) => name && link(name, page, { name });
const linksTo = (page, names) => names.length > 0 && [
  names.slice(0, MAX_LINKS).map((name, at) => [at > 0 && ", ", linkTo(page)(name)]),
  names.length > MAX_LINKS && WORDS.andMore(names.length - MAX_LINKS)];

const listOf = (kind, list, label, columns, empty) => html`
  <${LongList} list=${list} label=${label} words="as2 ${kind} list" empty=${empty} columns=${{
    name: linkTo(`as2-${kind}`),
    state: (_, { problems }) => (problems.length ? tonedBadge("warn", WORDS.needsAttention) : badge("ok")),
    as2_id: (_, { id }) => id,
    ...columns,
    as2_expiry: (_, { certificates }) => when(certificates.map(({ expires }) => expires).sort()[0], ""),
  }} />`;

const refusalsOf = (label, rows = []) => rows.length > 0 && html`
  ${section(label)}
  <${Table} label=${label} rows=${rows} sort=${false} columns=${REFUSAL_COLUMNS} />`;

const UnknownSenders = () => refusalsOf(WORDS.unknownSenders, useAnswer("/as2/unknown-senders").value?.refusals);

function Profiles() {
  const partners = useLongList(ROUTES.partner, "partners", ["name"]);
  const identities = useLongList(ROUTES.identity, "identities", ["name"], "identity_");
  const isNew = identities.value?.rows.length === 0 && !identities.query.contains;
  return html`
    ${pageActions(buttons([!isNew && "partnerAs2Add", "identityAs2Add"]))}
    ${!isNew && html`
      ${section(WORDS.partners)}
      ${listOf("partner", partners, WORDS.partners, {
        user: linkTo("user"), as2_connections: (_, { used_by }) => linksTo("connection", used_by) || "",
      }, emptyState(...WORDS.noPartners, buttons(["partnerAs2Add"])))}`}
    ${partners.value && html`<${UnknownSenders} />`}
    ${section(WORDS.identities)}
    ${listOf("identity", identities, WORDS.identities, { as2_partners: (_, { used_by }) => used_by.length },
      emptyState(...WORDS.noIdentities, buttons(["identityAs2Add"])))}`;
}

function certificatesOf(kind, { name, certificates }) {
  const isSwitching = certificates.some(({ state }) => state === "scheduled");
  const actions = (_, { fingerprint, pem, state, usage }) => {
    const short = fingerprint.replace("SHA256:", "").slice(0, 8);
    const canActivate = usage !== "signing" && state !== "expired" && (state !== "active" || isSwitching);
    return html`
      <div class="buttons">
        <button aria-label="${WORDS.download}: ${short}"
          onClick=${() => download(`${name}-${short}.crt`, pem, "application/x-pem-file")}>${WORDS.download}</button>
        ${buttons([canActivate && `${kind}CertificateActivate`, `${kind}CertificateRemove`], { name, fingerprint },
          short)}
      </div>`;
  };
  return html`
    ${section(WORDS.certificates, buttons([`${kind}CertificateAdd`], { name }, name))}
    <p class="note">${WORDS.rollover[kind]}</p>
    <${Table} label=${WORDS.certificates} rows=${certificates} sort=${false} columns=${{
      as2_certificate_subject: (_, one) => html`${text(`${one.subject} (${one.algorithm})`)}<div>${code(one.fingerprint)}</div>`,
      state: (state, one) => html`${tonedBadge(TONES[state], state)}<div>${when(one.active_from, "")}</div>`,
      ...(kind === "partner" && { as2_usage: (_, { usage }) => WORDS.usages[usage] }),
      expires: (end) => html`${when(end)} ${Date.parse(end) < Date.now() && badge("expired")}`,
      actions,
    }} />`;
}

/** The page of an identity or a partner. `details` returns what only that kind has. */
const profilePage = (kind, details) => ({ query: { name = "?" } }) => {
  const show = (one) => {
    const subject = { ...one, ...Object.fromEntries(Object.entries(one).map(([key, value]) => [`as2_${key}`, value])) };
    return html`
      ${pageActions(buttons([`${kind}As2Set`, `${kind}As2Remove`], subject, one.name))}
      ${one.problems.map((line) => errorNotice(sentence(line)))}
      ${details(one)}
      ${certificatesOf(kind, one)}
      ${refusalsOf(WORDS.refusals, one.refusals)}
      ${kind === "partner" && html`<${UnknownSenders} />`}`;
  };
  const answer = useAnswer(`${ROUTES[kind]}/${encodeURIComponent(name)}`);
  return html`<${Loaded} state=${answer} show=${show} words="as2 ${kind} show ${quoted(name)}" />`;
};

const Identity = profilePage("identity", (one) =>
  facts(filled({ as2_id: code(one.id), as2_partners: linksTo("as2-partner", one.used_by), note: one.note })));

const Partner = profilePage("partner", (one) => html`
  ${facts(filled({
    as2_id: code(one.id), as2_identity: linkTo("as2-identity")(one.identity),
    as2_user: linkTo("user")(one.user) || WORDS.noUser,
    ...(one.user && { as2_directory: one.directory, as2_if_exists: one.if_exists, as2_max_size: size(one.max_size) }),
    as2_connections: linksTo("connection", one.used_by), as2_mdn_url: code(one.mdn_url), as2_mdn_ca: !!one.mdn_ca,
    as2_allow_unsigned: one.allow_unsigned, as2_allow_unencrypted: one.allow_unencrypted,
    as2_allow_expired: one.allow_expired, as2_legacy_algorithms: one.legacy_algorithms,
    as2_requested_mic: one.requested_mic, note: one.note,
  }))}
  <div class="above">
    <p class="links">
      ${link(T.pages.sheet, "as2-sheet", { name: one.name })}
      ${link(T.pages["as2-messages"], "as2-messages", { partner: one.name })}
    </p>
    ${buttons(["as2ConnectionAdd"], { as2_partner: one.name })}
  </div>`);

function Sheet({ query: { name = "?" } }) {
  const show = (sheet) => html`
    ${pageActions(html`<button onClick=${() => download(`as2-${name}.txt`, sheet.text)}>${WORDS.download}</button>`)}
    ${warningsOf(sheet)}
    <pre class="card sheet" role="group" aria-label=${T.pages.sheet}>${sheet.text}</pre>`;
  const answer = useAnswer(`${ROUTES.partner}/${encodeURIComponent(name)}/sheet`);
  return html`<${Loaded} state=${answer} show=${show} words="as2 partner sheet ${quoted(name)}" />`;
}

export const PAGES = {
  as2: { component: Profiles, section: "automation", role: "operator" },
  "as2-identity": { component: Identity, above: "as2" },
  "as2-partner": { component: Partner, above: "as2" },
  "as2-sheet": { component: Sheet, above: "as2" },
  "as2-messages": { component: Messages, section: "activity" },
  "as2-message": { component: Message, above: "as2-messages" },
};
export const PROBLEMS = {
  "as2-partners": ["warn", oneOrAll("as2-partner", "as2"), "operator"],
  "as2-evidence": ["warn", () => href("options", { key: "as2.keep_content_s" })],
};
