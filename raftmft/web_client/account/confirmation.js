// Asks for the password when the server wants a recent authentication for a change.

import { api } from "../api.js";
import { FormDialog } from "../dialog.js";
import { Field } from "../fields.js";
import { html, useState } from "../shared/preact.js";
import { startSingleSignOn } from "./forms.js";

/**
 * Returns `change`, which works like `api` but repeats the request after the user has confirmed, and the `dialog`
 * that the page must render for that.
 */
export function useConfirmation(me) {
  const [waiting, setWaiting] = useState();

  async function change(...request) {
    try {
      return await api(...request);
    } catch (error) {
      if (error.code !== "confirmation_required") throw error;
      if (!await new Promise((resolve) => setWaiting({ resolve }))) throw error;
      return api(...request);
    }
  }

  function close() {
    waiting.resolve(false);
    setWaiting();
  }
  async function confirm(values) {
    await api("POST", "/api/account/confirm", values);
    waiting.resolve(true);
  }

  const byPassword = () => html`
    <${FormDialog} title="Confirm your password" submit="Confirm" onSubmit=${confirm} onClose=${close}>
      <p>You signed in a while ago. Enter your password to make this change.</p>
      <${Field} label="Password" name="password" type="password" autocomplete="current-password" required />
    <//>`;
  const byProvider = () => html`
    <${FormDialog} title="Sign in again" submit="Use single sign-on" onSubmit=${startSingleSignOn} onClose=${close}>
      <p>You signed in a while ago. Sign in again, and then repeat this change.</p>
    <//>`;
  const usesProvider = me.method.startsWith("oidc");
  return { change, dialog: waiting && (usesProvider ? byProvider() : byPassword()) };
}
