// Fields and steps that the sign-in page and the account page share.

import { api } from "../api.js";
import { Field } from "../fields.js";
import { html } from "../shared/preact.js";

export const codeField = (props) => html`
  <${Field} label="One-time code" name="code" inputmode="numeric" autocomplete="one-time-code" ...${props} />`;

export const newPasswordFields = () => html`
  <${Field} label="New password" name="new_password" type="password" autocomplete="new-password" required />
  <${Field} label="Repeat the new password" name="repeated" type="password" autocomplete="new-password" required />`;

/** Throws an Error unless the two values of `newPasswordFields` are equal. */
export function checkRepeated(values) {
  if (values.new_password !== values.repeated) throw new Error("The two new passwords differ. Enter them again.");
}

/** Leaves this page for the identity provider. */
export async function startSingleSignOn() {
  location.assign((await api("POST", "/api/oidc")).url);
}
