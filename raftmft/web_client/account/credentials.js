// The password, the second factor and its recovery codes, on the account page.

import { api } from "../api.js";
import { Dialog, FormDialog } from "../dialog.js";
import { Field, useAttempt } from "../fields.js";
import { html, useState } from "../shared/preact.js";
import { errorNotice, toast, when } from "../widgets.js";
import { checkRepeated, newPasswordFields } from "./forms.js";
import { RecoveryCodes, SeedFields } from "./enrollment.js";
import { Section } from "./section.js";

const FACTOR = "/api/account/second-factor";

function aboutPassword(me) {
  if (!me.has_password) return "Your account has no password.";
  const isInDirectory = me.has_self_service && !me.can_change_password;
  if (isInDirectory) return "Your password is managed in your organization's directory.";
  const general = "You use the same password for every way of logging in.";
  if (!me.password_expires) return general;
  const verb = new Date(me.password_expires) > Date.now() ? "expires" : "expired";
  const advice = me.can_change_password ? "" : " Ask your administrator for a new one.";
  return [`${general} It ${verb} on `, when(me.password_expires), `.${advice}`];
}

export function Password({ me, onChanged }) {
  const [isOpen, setOpen] = useState(false);
  async function save(values) {
    checkRepeated(values);
    await api("PUT", "/api/account/password", { password: values.password, new_password: values.new_password });
    await onChanged();
    toast("Your password has been changed.");
  }
  return html`
    <${Section} title="Password" about=${aboutPassword(me)}
      buttons=${me.can_change_password && html`<button onClick=${() => setOpen(true)}>Change password</button>`} />
    ${isOpen && html`
      <${FormDialog} title="Change password" submit="Change password" onSubmit=${save} onClose=${() => setOpen(false)}>
        <p>
          Other browsers are signed out. Your SSH keys, API keys and links keep working, and connected programs stay
          connected. If someone else may have used your account, ask an administrator to revoke them all.
        </p>
        <input hidden readonly autocomplete="username" value=${me.user} />
        <${Field} label="Current password" name="password" type="password" autocomplete="current-password" required />
        ${newPasswordFields(me.password_requirements)}
      <//>`}`;
}

function aboutSecondFactor(me) {
  if (!me.has_second_factor) return "Off. A second factor adds a code from an authenticator app to each sign-in.";
  return `On. You need a code from your authenticator app to sign in.${
    me.is_second_factor_required ? " An administrator requires this." : ""}`;
}

function aboutRecoveryCodes({ recovery_codes: left }) {
  return `${left || "None"} left. If you lose your phone, each code lets you sign in once.`;
}

export function SecondFactor({ me, onChanged, change }) {
  const [seed, setSeed] = useState();
  const [isRemoving, setRemoving] = useState(false);
  const [isRenewing, setRenewing] = useState(false);
  const [codes, setCodes] = useState();
  const { error, isBusy, attempt } = useAttempt();
  async function createCodes() {
    try {
      const created = await change("POST", "/api/account/recovery-codes");
      setRenewing(false);
      setCodes(created.recovery_codes);
    } finally {
      await onChanged();
    }
  }
  async function save({ code }) {
    await change("PUT", FACTOR, { secret: seed.secret, code });
    setSeed();
    toast("Your second factor is on.");
    await attempt(createCodes)();
  }
  async function remove() {
    await change("DELETE", FACTOR);
    await onChanged();
    toast("Your second factor is off.");
  }
  const buttons = me.has_self_service && html`
    <button aria-disabled=${isBusy} onClick=${attempt(async () => setSeed(await change("POST", FACTOR)))}>
      ${me.has_second_factor ? "Replace second factor" : "Set up second factor"}
    </button>
    ${me.has_second_factor && !me.is_second_factor_required && html`
      <button class="danger" onClick=${() => setRemoving(true)}>Turn off</button>`}`;
  return html`
    <${Section} title="Second factor" about=${aboutSecondFactor(me)} buttons=${buttons}>${errorNotice(error)}<//>
    ${me.has_second_factor && html`
      <${Section} title="Recovery codes" about=${aboutRecoveryCodes(me)} buttons=${me.has_self_service && html`
        <button onClick=${() => setRenewing(true)}>Create new codes</button>`} />`}
    ${isRenewing && html`
      <${FormDialog} title="Create new recovery codes?" submit="Create codes" onSubmit=${createCodes}
        onClose=${() => setRenewing(false)}>
        <p>Any recovery codes that you have now will stop working.</p>
      <//>`}
    ${codes && html`
      <${Dialog} title="Save your recovery codes" onClose=${() => setCodes()}>
        <${RecoveryCodes} codes=${codes}><button class="primary" onClick=${() => setCodes()}>Done</button><//>
      <//>`}
    ${seed && html`
      <${FormDialog} title="Set up second factor" submit="Turn on" onSubmit=${save} onClose=${() => setSeed()}>
        <${SeedFields} seed=${seed} />
      <//>`}
    ${isRemoving && html`
      <${FormDialog} title="Turn off the second factor?" submit="Turn off" danger onSubmit=${remove}
        onClose=${() => setRemoving(false)}>
        <p>You will no longer need a one-time code to sign in.</p>
      <//>`}`;
}
