// The page of the gateways. It shows the live status, as this node sees it.

import { html, Panel, useContext } from "../../preact.js";
import { number } from "../../shared/format.js";
import { sentence, T } from "../../texts.js";
import { badge, buttons, command, emptyState, href, pageActions, Table, text, tonedBadge } from "../../widgets.js";

const TONES = { connected: "good", unreachable: "bad" };
const ROW_ACTIONS = ["gatewaySet", "gatewayToken", "gatewayRemove"];

function Gateways() {
  const { live } = useContext(Panel);
  if (!live.status) return html`<p class="empty" aria-busy="true">${T.loading}</p>`;
  const isKnown = ({ state }) => !live.blindSince && ["connected", "degraded"].includes(state);
  const known = (show) => (value, one) => (isKnown(one) ? show(value) : "");
  const stateOf = (state, { detail }) => (live.blindSince ? badge("unknown") : html`
    ${TONES[state] ? tonedBadge(TONES[state], state, state) : badge(state)}
    ${detail && html`<p class="gateway-detail">${text(sentence(detail))}</p>`}`);
  return html`
    ${pageActions(buttons(["gatewayAdd"]))}
    <${Table} label=${T.pages.gateways} rows=${live.status.gateways ?? []}
      empty=${emptyState(...T.gateways.none, buttons(["gatewayAdd"]))} columns=${{
        name: null,
        state: stateOf,
        address: null,
        gateway_connections: (_, one) => known(number)(one.connections, one),
        gateway_members: (_, one) => known((names) => names.join(", "))(one.members, one),
        ports: known((ports) => ports.map(({ protocol, port }) => `${protocol}:${port}`).join(", ")),
        version: known(String),
        actions: (_, { name, address }) => buttons(ROW_ACTIONS, { name, gateway_address: address }, name),
      }} />
    ${command("gateway list")}`;
}

export const PAGES = { gateways: { component: Gateways, section: "cluster", after: "cluster", icon: "gateway" } };
export const PROBLEMS = {
  "unreachable-gateways": ["bad", () => href("gateways")],
  "degraded-gateways": ["warn", () => href("gateways")],
  "expired-gateways": ["warn", () => href("gateways")],
};
