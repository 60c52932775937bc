// The FTPS client CAs, Apply and export, Host keys and Certificates pages.

import { useAnswer } from "../api.js";
import { html, Panel, useContext } from "../preact.js";
import { T } from "../texts.js";
import {
  badge, buttons, code, command, download, emptyState, facts, href, link, List, Loaded, pageActions, PagedTable,
  section, Table, text, tonedBadge, when,
} from "../widgets.js";

const shortened = (fingerprint) => html`<span title=${fingerprint}>${code(`${fingerprint.slice(0, 23)}…`)}</span>`;

function AcceptedCertificates() {
  const state = useAnswer("/ftp/client-certs");
  const show = ({ certificates }) => html`
    <${PagedTable} label=${T.clientCerts.title} rows=${certificates} empty=${emptyState(...T.clientCerts.none)}
      by="certificate" columns=${{
      user: (name) => link(name, "user", { name }),
      fingerprint: shortened,
      state: (word) => tonedBadge(word === "accepted" ? "good" : "bad", word),
      expires: (expires) => when(expires),
      actions: (_, one) => buttons(["clientCertRemove"], one, `${one.user} ${one.fingerprint.slice(0, 15)}`),
    }} />`;
  return html`
    ${section(T.clientCerts.title, buttons(["clientCertAccept"]))}
    <${Loaded} state=${state} show=${show} words="ftp client-cert list" />`;
}

export const ClientCas = () => html`
  ${pageActions(buttons(["clientCaAdd"]))}
  <${List} path="/ftp/client-cas" of="client_cas" label=${T.pages["client-cas"]} words="ftp client-ca list"
    empty=${emptyState(...T.empty.clientCas, buttons(["clientCaAdd"]))} columns=${{
    ca_subject: (_, { subject, has_client_usage }) =>
      [text(subject), has_client_usage === false && [" ", tonedBadge("warn", T.clientCerts.lacksUsage)]],
    fingerprint: shortened,
    expires: (expires) => when(expires),
    actions: (_, one) => buttons(["clientCaRemove"], one, one.subject),
  }} />
  <${AcceptedCertificates} />`;

function LeftOut() {
  const show = ({ left_out: all }) => all.length > 0 && html`
    <h2>${T.documents.leftOut}</h2>
    <ul>${all.map((line) => html`<li>${text(line)}</li>`)}</ul>`;
  return html`<${Loaded} state=${useAnswer("/export/left-out")} show=${show} words="export" />`;
}

export const Documents = () => html`
  <p>${T.documents.what}</p>
  ${pageActions(buttons(["apply"]))}
  ${useContext(Panel).role === "admin" && html`
    <h2>${T.exports}</h2>
    <p class="buttons">
      <a class="button" download href="/panel/export.yaml">${T.documents.export}</a>
      <a class="button" download href="/panel/export.json">${T.documents.asJson}</a>
    </p>
    ${command("export")}
    <p><a class="button" download href="/panel/export.yaml?hashes=true">${T.documents.withHashes}</a></p>
    ${command("export --with-hashes")}
    <${LeftOut} />`}`;

const aboutKey = ({ type, fingerprint }) => `${type} ${fingerprint}`;

export function HostKeys() {
  const members = useAnswer("/members").value?.members;
  const hosts = members?.map(({ host, sftp_port }) => (sftp_port === 22 ? host : `[${host}]:${sftp_port}`));
  const show = ({ host_keys: keys }) => html`
    ${pageActions(buttons(
      ["hostKeyAdd", "hostKeyImport", keys.some((key) => key.current_from) ? "hostKeyNow" : "hostKeyRotate"]))}
    <${Table} label=${T.pages.hostkeys} rows=${keys}
      select=${{ key: ({ fingerprint }) => fingerprint, about: aboutKey, actions: ["hostKeyRemove"] }} columns=${{
      type: null,
      fingerprint: code,
      state: badge,
      current_from: (from, key) => when(from ?? key.since),
      actions: (_, key) => buttons(["hostKeyRemove"], key, key.fingerprint),
    }} />
    ${hosts && html`
      <details>
        <summary>${T.knownHosts}</summary>
        <pre>${keys.filter((key) => key.state !== "previous").map((key) => `${hosts} ${key.line}\n`)}</pre>
        ${command("hostkey known-hosts")}
      </details>`}`;
  return html`<${Loaded} state=${useAnswer("/hostkeys")} show=${show} words="hostkey list" />`;
}

function Authority() {
  const forHttps = useAnswer("/https").value?.ca;
  const save = (label, name, bundle) => bundle && html`
    <button type="button" onClick=${() => download(name, bundle, "application/x-pem-file")}>${label}</button>`;
  const show = ({ authorities, rotates, overlap_ends, warning, bundle }) => html`
    ${section(T.authority.title, buttons(["authorityRotate", overlap_ends && "authorityFinish"]))}
    ${warning && html`<p class="notice warn">${text(warning)}</p>`}
    <${Table} label=${T.authority.title} rows=${authorities} columns=${{
      fingerprint: (fingerprint) => html`<span title=${fingerprint}>${code(fingerprint.slice(0, 16))}</span>`,
      state: badge,
      expires: (expires) => when(expires),
      used_by_members: null,
      used_for_clients: null,
    }} />
    ${facts({ rotates: when(rotates) })}
    <p class="buttons">
      ${save(T.authority.httpsBundle, "https-ca.crt", forHttps)} ${save(T.authority.adminBundle, "ca.crt", bundle)}
    </p>`;
  return html`<${Loaded} state=${useAnswer("/ca")} show=${show} words="ca status" />`;
}

export const Certificates = () => html`
  ${pageActions(buttons(["certRenew"]))}
  <${Authority} />
  <h2>${T.authority.members}</h2>
  <${List} path="/certs" of="certs" label=${T.pages.certificates} words="cert list"
    open=${({ name, state }) => state === "listed" && href("member", { name })} columns=${{
    member: (_, { name }) => name,
    fingerprint: code,
    state: badge,
    expires: (_, { not_after }) => when(not_after, T.unknown),
    actions: (_, one) => buttons([one.state === "listed" && "certRevoke"], one, one.name),
  }} />`;
