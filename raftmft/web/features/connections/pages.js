// The pages for connections to partners' servers: all of them, and one.

import { AS2_CHOICES } from "./actions.js";
import { useAnswer } from "../../api.js";
import { undeliveredLink } from "../../deliveries.js";
import { html } from "../../preact.js";
import { quoted } from "../../shared/format.js";
import { T } from "../../texts.js";
import {
  badge, buttons, code, emptyState, errorNotice, facts, link, Loaded, pageActions, text, when,
} from "../../widgets.js";
import { LongList, useLongList } from "../../pages/long-list.js";

const WORDS = T.connections;
const MAX_PROBLEMS = 5;

/** The AS2 settings of a connection, with their defaults. */
const as2Of = (one) => one.kind === "as2" && Object.fromEntries(Object.entries(one)
  .filter(([key]) => key.startsWith("as2_")).map(([key, value]) => [key, value || AS2_CHOICES[key]?.[0]]));

/** The values with which the edit form starts. */
const subjectOf = (one) => ({
  name: one.name, server_url: one.url, host_key: one.host_key, ssh_rsa: one.ssh_rsa, implicit_tls: one.implicit_tls,
  ca_certificate: one.ca, server_fingerprint: one.fingerprint, own_certificate: one.client_certificate,
  endpoint: one.s3_endpoint, region: one.s3_region, addressing: one.s3_addressing, note: one.note,
  legacy_algorithms: one.legacy_algorithms, sse: one.s3_sse, sse_kms_key_id: one.s3_sse_kms_key_id,
  file_mode: one.file_mode, parallel_pushes: one.parallel,
  azure_tenant: one.azure_tenant, azure_client_id: one.azure_client_id,
  credential_process: one.s3_credential_process, ...as2Of(one),
  ...Object.fromEntries(one.secrets.map((secret) => [`has_${secret === "key" ? "private_key" : secret}`, true])),
});

const problems = ({ name, problems }) => problems.map((line) => errorNotice(WORDS.problem(name, line)));
const stateOf = ({ problems, last_use, paused }) =>
  badge(paused ? "paused" : problems.length || last_use?.error ? "failed" : last_use ? "ok" : "untried");
const testOf = ({ kind }) => (kind === "as2" ? "as2ConnectionTest" : "connectionTest");
const pauseOrResume = ({ paused }) => (paused ? "connectionResume" : "connectionPause");
const lastUse = (use) => (use ? html`${when(use.time)}, ${text(use.purpose)}` : "");
const usedBy = (users) => users.map(({ kind, name }, at) =>
  html`${at > 0 && ", "}${link(`${kind} ${name}`, kind === "job" ? "job" : "rule", { name })}`);

function Connections() {
  const list = useLongList("/connections", "connections", ["state", "name", "last_use"]);
  const addButtons = () => buttons(["sftpConnectionAdd", "ftpsConnectionAdd", "as2ConnectionAdd",
    "s3ConnectionAdd", "azureConnectionAdd", "directoryConnectionAdd"]);
  return html`
    ${pageActions(addButtons())}
    <${LongList} list=${list} label=${T.pages.connections} words="connection list"
      above=${(rows) => rows.flatMap(problems).slice(0, MAX_PROBLEMS)}
      tone=${({ problems, last_use }) => (problems.length > 0 || last_use?.error) && "bad"}
      empty=${emptyState(...WORDS.none, addButtons())} columns=${{
        name: (name) => link(name, "connection", { name }),
        state: (_, one) => stateOf(one),
        server_url: (_, { url }) => url,
        used_by: usedBy,
        last_use: lastUse,
        actions: (_, one) => buttons([testOf(one), pauseOrResume(one)], { name: one.name }, one.name),
      }} />`;
}

function Connection({ query: { name = "?" } }) {
  const show = (one) => {
    const values = {
      state: stateOf(one), paused_since: one.paused && when(one.paused.since),
      paused_until: one.paused && (one.paused.until ? when(one.paused.until) : WORDS.untilResumed),
      down_since: one.down && when(one.down.since), next_probe: one.down && !one.paused && when(one.down.next_probe),
      waiting_events: one.waiting, held_events: one.held, failed_events: one.failed, parallel_pushes: one.parallel,
      server_url: code(one.url), protocol: one.protocol, endpoint: one.s3_endpoint,
      region: one.s3_region, trusts: one.trusts.length && one.trusts.map((line) => html`<div>${text(line)}</div>`),
      ssh_rsa: one.ssh_rsa, legacy_algorithms: one.legacy_algorithms, sse: one.s3_sse,
      sse_kms_key_id: one.s3_sse_kms_key_id, azure_tenant: one.azure_tenant, azure_client_id: one.azure_client_id,
      file_mode: one.file_mode, ...as2Of(one),
      as2_partner: one.as2_partner && link(one.as2_partner, "as2-partner", { name: one.as2_partner }),
      as2_headers: one.as2_headers?.length && one.as2_headers.map((line) => html`<div>${code(line)}</div>`),
      as2_mdn_timeout_s: one.as2_mdn_timeout_s && `${one.as2_mdn_timeout_s} s`,
      credential_process: one.s3_credential_process && code(one.s3_credential_process),
      stored_secrets: one.secrets.map((secret) => WORDS.secret[secret]).join(", "),
      used_by: one.used_by.length ? usedBy(one.used_by) : WORDS.unused, last_use: lastUse(one.last_use),
      note: one.note,
    };
    const actions = [testOf(one), pauseOrResume(one), `${one.kind}ConnectionSet`, "connectionRemove"];
    return html`
      ${pageActions(buttons(actions, subjectOf(one), one.name))}
      ${problems(one)}
      ${one.last_use?.error && errorNotice(WORDS.lastError(one.last_use))}
      ${facts(Object.fromEntries(Object.entries(values).filter(([, value]) => value)))}
      <p class="links">${undeliveredLink({ connection: one.name })}</p>`;
  };
  const answer = useAnswer(`/connections/${encodeURIComponent(name)}`);
  return html`<${Loaded} state=${answer} show=${show} words="connection show ${quoted(name)}" />`;
}

export const PAGES = {
  connections: { component: Connections, section: "automation", after: "rules", role: "operator" },
  connection: { component: Connection, above: "connections" },
};
