// The account page: the user's password, second factor, SSH keys and API keys.

import { html } from "../shared/preact.js";
import { ApiKeys } from "./api-keys.js";
import { useConfirmation } from "./confirmation.js";
import { Password, SecondFactor } from "./credentials.js";
import { SshKeys } from "./ssh-keys.js";

export function AccountPage({ me, onChanged }) {
  const { change, dialog } = useConfirmation(me);
  const props = { me, onChanged, change };
  return html`
    <div class="page-head"><h1 tabindex="-1">Account</h1></div>
    ${!me.has_self_service && html`<p class="intro">Only an administrator can change your credentials.</p>`}
    <div class="account">
      <${Password} ...${props} />
      <${SecondFactor} ...${props} />
      <${SshKeys} ...${props} />
      <${ApiKeys} ...${props} />
    </div>
    ${dialog}`;
}
