// A user's connection sheet. The node writes its text, which is also what `raftmft user sheet` prints.

import { ask, useAnswer } from "../api.js";
import { html, Panel, useContext, useRef, useState } from "../preact.js";
import { quoted } from "../shared/format.js";
import { sentence, T } from "../texts.js";
import { download, errorNotice, Input, Loaded, text, valuesOf } from "../widgets.js";

const WORDS = T.sheet;
const ADDRESS_OPTION = "sftp.public_address";

export const Sheet = ({ query: { name = "?" } }) => html`<${ConnectionSheet} key=${name} name=${name} />`;

/** The clipboard API exists only on HTTPS and localhost, and a browser may deny it. */
export async function copy(content) {
  if (await navigator.clipboard?.writeText(content).then(() => true, () => false)) return;
  const fill = (event) => {
    event.clipboardData.setData("text/plain", content);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error(WORDS.cannotCopy);
}

/** `password` is known only right after onboarding, and only in this browser. */
export function ConnectionSheet({ name, password }) {
  const { role, reload } = useContext(Panel);
  const [address, setAddress] = useState("");
  const [hasPassword, includePassword] = useState(false);
  const [{ said, error }, setState] = useState({});
  const form = useRef();
  const state = useAnswer(`/users/${encodeURIComponent(name)}/sheet`, { address });
  const sheet = state.value;
  const report = (work, said) => work.then(() => setState({ said }), ({ message }) => setState({ error: message }));

  function update(event) {
    event.preventDefault();
    setState({});
    setAddress(valuesOf(form.current).public_address.trim());
  }

  async function remember() {
    await ask("PUT", `/config/${ADDRESS_OPTION}`, { body: { value: sheet.addresses.join() } });
    form.current.reset();
    form.current.elements.public_address.focus();
    setAddress("");
    reload();
  }

  function show({ text: withoutPassword, warnings }) {
    const content = hasPassword ? withoutPassword + WORDS.passwordSection(password) : withoutPassword;
    return html`
      ${warnings.map((line) => html`<p class="notice warn">${text(sentence(line))}</p>`)}
      <div class="above">
        <div class="buttons">
          <button class="primary" onClick=${() => report(copy(content), WORDS.copied)}>${WORDS.copy}</button>
          <button onClick=${() => download(WORDS.fileName(name), content)}>${WORDS.download}</button>
          <button onClick=${() => print()}>${WORDS.print}</button>
          ${password && html`
            <button onClick=${() => report(copy(password), WORDS.passwordCopied)}>${WORDS.copyPassword}</button>`}
        </div>
        ${password && html`
          <${Input} type="checkbox" label=${WORDS.includePassword} value=${hasPassword}
            onChange=${({ target }) => includePassword(target.checked)} />`}
      </div>
      <pre class="card sheet" role="group" aria-label=${T.pages.sheet}>${content}</pre>`;
  }

  return html`
    <form ref=${form} class="address" onSubmit=${update}>
      <${Input} name="public_address" placeholder=${sheet?.addresses.join(", ")} />
      <div class="buttons">
        <button>${WORDS.update}</button>
        ${role === "admin" && sheet?.address_source === "given" && html`
          <button type="button" onClick=${() => report(remember(), WORDS.remembered(ADDRESS_OPTION))}>
            ${WORDS.remember}
          </button>`}
      </div>
    </form>
    <p role="status" class=${said && "notice good"}>${said}</p>
    ${errorNotice(error)}
    <${Loaded} state=${state} show=${show}
      words="user sheet ${quoted(name)}${address && ` --address ${quoted(address)}`}" />`;
}
