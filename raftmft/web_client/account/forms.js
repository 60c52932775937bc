// Fields and steps that the sign-in page and the account page share.

import { api } from "../api.js";
import { Field } from "../fields.js";
import { html, useState } from "../shared/preact.js";

export const codeField = (props) => html`
  <${Field} label="One-time code" name="code" inputmode="numeric" autocomplete="one-time-code" ...${props} />`;

/** A field for a one-time code or a recovery code. Its button only changes the hint, and the keyboard of a phone. */
export function SignInCode({ hint = "The six digits from your authenticator app.", ...rest }) {
  const [isRecovering, setRecovering] = useState(false);
  function recover(event) {
    const input = event.currentTarget.form.elements.code;
    input.inputMode = "text"; // before the focus opens the keyboard
    input.focus();
    setRecovering(true);
  }
  return html`
    ${codeField({ ...rest, autocapitalize: "none", spellcheck: false, inputmode: isRecovering ? "text" : "numeric",
      hint: isRecovering ? "Enter one of the recovery codes that you saved. Each works once." : hint })}
    ${!isRecovering && html`<button type="button" class="recover" onClick=${recover}>Use a recovery code</button>`}`;
}

export const newPasswordFields = (requirements) => html`
  <${Field} label="New password" name="new_password" type="password" autocomplete="new-password"
    hint=${requirements || undefined} required />
  <${Field} label="Repeat the new password" name="repeated" type="password" autocomplete="new-password" required />`;

/** Throws an Error unless the two values of `newPasswordFields` are equal. */
export function checkRepeated(values) {
  if (values.new_password !== values.repeated) throw new Error("The two new passwords differ. Enter them again.");
}

/** Leaves this page for the identity provider. */
export async function startSingleSignOn() {
  location.assign((await api("POST", "/api/oidc")).url);
}
