// Actions on the mail server. Each kind of login has its own form, which replaces all settings.

import { html } from "../../preact.js";
import { T } from "../../texts.js";
import { admin, field, file, folded, needed, secret } from "../../actions/fields.js";

const UNSET = { ca: "", user: "", tenant: "", token_url: "", client_id: "", scope: "" };

const server = needed("smtp_server", "--server {}", { sentAs: "server" });
const sender = needed("sender_address", "--from {}", { sentAs: "from" });
const encryption = field("smtp_tls", "--tls {}", { sentAs: "tls", choices: ["starttls", "implicit", "no"] });
const user = field("smtp_user", "--user {}", { sentAs: "user" });
const ca = field("ca_certificate", "--ca-file FILE", { ...file, sentAs: "ca" });
const scope = field("scope", "--scope {}");
const client = [needed("client_id", "--client-id {}"), needed("client_secret", "--client-secret-file FILE", secret)];

const set = (...fields) => admin("PATCH /mail", "mail set", { fields, body: UNSET });
const option = (name) => admin("PUT /config/{key}", `config set {key} {${name}}`, {
  fields: [needed(name, "", { sentAs: "value" })] });

export const ACTIONS = {
  mailSet: set(server, encryption, sender, user, field("password", "--password-file FILE", secret), ...folded(ca)),
  mailSetMicrosoft: set(sender, needed("tenant", "--tenant {}"), ...client,
    ...folded(server, encryption, user, scope, ca)),
  mailSetOauth: set(server, encryption, sender, needed("token_url", "--token-url {}"), ...client,
    field("refresh_token", "--refresh-token-file FILE", secret), ...folded(user, scope, ca)),
  mailTest: admin("POST /mail/test", "mail test {test_recipient}", {
    fields: [needed("test_recipient", "", { sentAs: "to" })], result: [],
    show: ({ ok, answer, member }) => html`
      <div class="notice mail-test ${ok ? "good" : "bad"}">
        <strong>${(ok ? T.mail.accepted : T.mail.notSent)(member)}</strong>
        <p>${answer}</p>
      </div>` }),
  mailRemove: admin("DELETE /mail", "mail remove", { impact: "mail-remove" }),
  mailPublicUrl: option("public_url"),
  mailAllowHosts: option("allowed_hosts"),
};
