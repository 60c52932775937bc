// The sign-in page: password and one-time code, a required password change, and single sign-on.

import { api, useAnswer } from "../api.js";
import { Field, useAttempt } from "../fields.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../shared/preact.js";
import { Card } from "../site.js";
import { errorNotice } from "../widgets.js";
import { checkRepeated, codeField, newPasswordFields, startSingleSignOn } from "./forms.js";

/** The server sends the browser back from the identity provider with one of these words, or with "code". */
const OIDC_ERRORS = new Map([
  ["refused", "Your identity may not sign in here. Ask an administrator."],
  ["limit", "There were too many sign-in attempts. Try again in a minute."],
  ["failed", "Single sign-on failed. Try again, or ask an administrator."],
]);

/** A form that focuses its first field when it appears. */
function Form({ onSubmit, children }) {
  const form = useRef();
  useLayoutEffect(() => form.current.querySelector("input:not([hidden])").focus(), []);
  return html`<form ref=${form} onSubmit=${onSubmit}>${children}</form>`;
}

function PasswordStep({ credentials, oidcError, onSignedIn, onMustChange }) {
  const { error, isBusy, attempt } = useAttempt();
  const methods = useAnswer("/api/sign-in");
  async function signIn(values) {
    try {
      await api("POST", "/api/sign-in", values);
    } catch (refusal) {
      if (refusal.code !== "must_change_password") throw refusal;
      return onMustChange(values);
    }
    await onSignedIn();
  }
  useEffect(() => void (credentials && attempt(() => signIn(credentials))()), []);
  return html`
    <${Card} title="Sign in">
      <${Form} onSubmit=${attempt(signIn)}>
        <${Field} label="User name" name="user" autocomplete="username" autocapitalize="none" spellcheck=${false}
          value=${credentials?.user} required />
        <${Field} label="Password" name="password" type="password" autocomplete="current-password"
          value=${credentials?.password} required />
        ${codeField({ hint: "Only if you use an authenticator app." })}
        ${!isBusy && errorNotice(error ?? oidcError)}
        <button class="primary" aria-disabled=${isBusy}>Sign in</button>
      <//>
      ${methods.value?.oidc && html`
        <button type="button" class="other-way" onClick=${attempt(startSingleSignOn)}>Use single sign-on</button>`}
    <//>`;
}

function NewPasswordStep({ entered, onSignedIn, onCancel }) {
  const { error, isBusy, attempt } = useAttempt();
  async function change(values) {
    checkRepeated(values);
    await api("POST", "/api/sign-in", { ...entered, code: values.code ?? "", new_password: values.new_password });
    await onSignedIn();
  }
  return html`
    <${Card} title="Choose a new password">
      <p class="intro">You must change your password before you can continue.</p>
      <${Form} onSubmit=${attempt(change)}>
        <input hidden readonly autocomplete="username" value=${entered.user} />
        ${newPasswordFields()}
        ${entered.code && codeField({ hint: "Enter the code that your app shows now.", required: true })}
        ${errorNotice(error)}
        <button class="primary" aria-disabled=${isBusy}>Change password and sign in</button>
      <//>
      <button type="button" class="other-way" onClick=${onCancel}>Cancel</button>
    <//>`;
}

function CodeStep({ onSignedIn, onCancel }) {
  const { error, isBusy, attempt } = useAttempt();
  async function finish(values) {
    await api("POST", "/api/oidc/code", values);
    await onSignedIn();
  }
  return html`
    <${Card} title="Enter your one-time code">
      <${Form} onSubmit=${attempt(finish)}>
        ${codeField({ hint: "The six digits from your authenticator app.", required: true })}
        ${errorNotice(error)}
        <button class="primary" aria-disabled=${isBusy}>Sign in</button>
      <//>
      <button type="button" class="other-way" onClick=${onCancel}>Cancel</button>
    <//>`;
}

/** `credentials`, which is `{user, password}`, is submitted at once. If it is refused, the form shows it. */
export function SignIn({ credentials, onSignedIn }) {
  const [{ oidc, given, entered }, setStep] =
    useState({ oidc: new URLSearchParams(location.search).get("oidc"), given: credentials });
  useEffect(() => history.replaceState(null, "", `/${location.hash}`), []);
  const common = { onSignedIn, onCancel: () => setStep({}) };
  if (entered) return html`<${NewPasswordStep} entered=${entered} ...${common} />`;
  if (oidc === "code") return html`<${CodeStep} ...${common} />`;
  return html`
    <${PasswordStep} oidcError=${OIDC_ERRORS.get(oidc)} onMustChange=${(values) => setStep({ entered: values })}
      credentials=${given} ...${common} />`;
}
