// The page of the outside services that a member cannot use although other members can.

import { useAnswer } from "../../api.js";
import { html } from "../../preact.js";
import { T } from "../../texts.js";
import { buttons, emptyState, href, link, Loaded, Table, text, tonedBadge, when } from "../../widgets.js";

const wrapped = (content) => html`<span class="local-failure">${text(content)}</span>`;
const COLUMNS = {
  failed_service: (_, { service }) => wrapped(service),
  member: (name) => link(name, "member", { name }),
  state: (_, { ignored }) => tonedBadge(ignored ? "idle" : "warn", T.failover[ignored ? "ignored" : "reported"]),
  since: (time) => when(time),
  error: (error) => wrapped(error),
  actions: (_, { member, service, ignored }) =>
    buttons([ignored ? "failureReport" : "failureIgnore"], { name: member, service }, member),
};

function LocalFailures() {
  const answer = useAnswer("/local-failures");
  const show = ({ failures, truncated }) => html`
    <${Table} rows=${failures} label=${T.pages["local-failures"]} columns=${COLUMNS}
      empty=${emptyState(...T.failover.none)} />
    ${truncated && html`<p class="note">${T.failover.truncated}</p>`}`;
  return html`<${Loaded} state=${answer} show=${show} words="member failures list" />`;
}

export const PAGES = { "local-failures": { component: LocalFailures, section: "cluster" } };
export const PROBLEMS = { "local-failures": ["warn", () => href("local-failures")] };
