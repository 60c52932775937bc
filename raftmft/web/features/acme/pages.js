// The page of the certificate that an ACME server issues.

import { useAnswer } from "../../api.js";
import { useFollowing } from "../../following.js";
import { html } from "../../preact.js";
import { sentence } from "../../shared/phrases.js";
import { T } from "../../texts.js";
import { buttons, emptyState, facts, href, Loaded, pageActions, text, when } from "../../widgets.js";
import { tonedBadge, warningsOf } from "../../widgets/values.js";

const WORDS = T.acme;
const TONES = { valid: "good", ordering: "busy", waiting: "warn", failed: "bad" };

const subjectOf = (settings) => ({
  ...settings, acme_names: settings.names.join("\n"), acme_contact: settings.contact, ca_certificate: settings.ca,
  acme_directory: settings.directory, acme_key_type: settings.key_type, has_eab_key: Boolean(settings.eab_kid),
  // `profile` is sent if the field is empty, so it is defined only to remove a profile.
  acme_profile: settings.profile, profile: settings.profile ? "" : undefined,
});

function Certificate(about) {
  const { state, problem, settings, certificate, order, next_order, account_url, renewal_window: period } = about;
  const values = {
    state: tonedBadge(TONES[state], WORDS.states[state], state),
    acme_order: order && `${order.member}: ${order.step}`,
    acme_names: settings.names.join(", "),
    acme_certificate: certificate && certificate.names.join() !== settings.names.join() && certificate.names.join(", "),
    expires: certificate && when(certificate.expires),
    acme_next_order: next_order && when(next_order),
    acme_window: period && html`${when(period.start)} – ${when(period.end)}`,
    acme_explanation: period?.explanation_url,
    acme_profile: settings.profile,
    acme_challenge: WORDS.challenge(settings.dns_program),
    acme_directory: settings.directory, acme_account: account_url, acme_contact: settings.contact,
  };
  return html`
    ${pageActions(buttons(["acmeRenew", "acmeEdit", "acmeDisable"], subjectOf(settings)))}
    ${problem && html`<p class="notice bad acme-problem">${text(sentence(problem))}</p>`}
    ${warningsOf(about)}
    ${facts(Object.fromEntries(Object.entries(values).filter(([, value]) => value)))}`;
}

function Acme() {
  const state = useAnswer("/https/acme");
  useFollowing(state, state.value?.state === "ordering");
  const show = (about) => (about.settings ? Certificate(about) : emptyState(...WORDS.none, buttons(["acmeEnable"])));
  return html`<${Loaded} state=${state} show=${show} words="https acme show" />`;
}

export const PAGES = { acme: { component: Acme, section: "keys", after: "certificates" } };
export const PROBLEMS = { acme: ["bad", () => href("acme")] };
