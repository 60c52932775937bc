// One action of the rule: its generated form, its test, and the buttons that move or remove it.

import { ask } from "../api.js";
import { announce } from "../forms/input.js";
import { html, useId, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { code, text } from "../widgets.js";
import { isChanged, keptSecrets, replacedIn, stepOf } from "./draft.js";
import { Option } from "./option.js";

const W = T.ruleEditor;

/** Runs the test of a card. A result is shown only as long as the card has the options that were tested. */
function Test({ card, kind, rule, inspects, about, onHostKey }) {
  const id = useId();
  const [{ of, isBusy, result }, setState] = useState({});
  const now = JSON.stringify([stepOf(card), inspects]);
  async function run() {
    if (isBusy) return;
    setState({ isBusy: true });
    const body = { step: stepOf(card), rule, inspect: inspects };
    setState({ of: now, result: await ask("POST", "/action-test", { body }).catch(({ message }) => ({ message })) });
  }
  const isNewKey = result?.host_key && !card.options.host_key;
  const outcome = ({ ok, text: answer, member, host_key, message }) => html`
    <div class="notice ${ok ? "good" : isNewKey ? "warn" : "bad"}">
      <strong>${message ? W.notTested : isNewKey ? W.unknownKey : (ok ? W.passed : W.failed)(member)}</strong>
      <p>${text(message ? W.plainly(message) : ok ? answer : W.plainly(answer))}</p>
      ${host_key && html`
        <button type="button" class=${isNewKey ? "" : "danger"} onClick=${() => onHostKey(host_key)}>
          ${isNewKey ? W.trustKey : W.replaceKey}
        </button>`}
    </div>`;
  return html`
    <div class="test">
      <button type="button" aria-label="${W.test}: ${about}" aria-describedby=${id} aria-disabled=${!!isBusy}
        onClick=${run}>${W.test}</button>
      <small id=${id}>${kind.test}</small>
    </div>
    <div role="status">${isBusy ? html`<p>${W.testing}</p>` : of === now && outcome(result)}</div>`;
}

const Placeholders = ({ placeholders }) => html`
  <details class="placeholders">
    <summary>${W.placeholders}</summary>
    <ul>${placeholders.map(({ name, help }) => html`<li>${code(`{{${name}}}`)} <small>${help}</small></li>`)}</ul>
  </details>`;

/**
 * `input` describes the file that the action gets, and `notice` is a warning about it. `errors` are those of this step.
 * `hasFile` says that all events of the rule have a file that can be converted. `onMove` takes -1 or 1.
 */
export function Card({
  schema, kind, card, number, isFirst, isLast, rule, inspects, hasFile, input, notice, errors, onChange, onMove,
  onRemove,
}) {
  const [id, box, advanced] = [useId(), useRef(), useRef()];
  const about = W.actionName(number, kind.title);
  const errorOf = (name) => errors.find(({ field }) => field === name)?.text;
  const options = kind.options.filter(({ name }) => name !== "file" || input || card.options.file)
    .filter(({ name, needs_file }) => !needs_file || hasFile || card.options[name])
    .filter(({ name }) => !replacedIn(kind, card.options).includes(name));
  const [basic, more] = [false, true].map((wanted) => options.filter((one) => one.advanced === wanted));
  const general = errors.filter(({ field }) => !options.some(({ name }) => name === field));
  const again = isChanged(card) ? keptSecrets(card) : [];
  const needsMore = more.some(({ name }) => errorOf(name) || again.includes(name));

  useLayoutEffect(() => {
    advanced.current.open = more.some(({ name }) => card.options[name] || card.original?.secrets.includes(name));
  }, []);
  useLayoutEffect(() => {
    if (needsMore) advanced.current.open = true;
  }, [needsMore, errors.length]);

  function pin(fingerprint) {
    const control = box.current.querySelector("[data-option=host_key] [name]");
    control.value = fingerprint;
    announce(control);
    box.current.querySelector(".test button").focus();
  }

  const field = (option) => html`
    <${Option} key=${option.name} error=${errorOf(option.name)} ...${{ schema, card, option, onChange }} />`;
  // aria-disabled instead of disabled, so that the button keeps the focus when its card reaches an end of the list.
  const mover = (by, label, sign, isAtEnd) => html`
    <button type="button" data-move=${by} title=${label} aria-label="${label}: ${about}" aria-disabled=${isAtEnd}
      onClick=${() => isAtEnd || onMove(by)}>${sign}</button>`;
  const labels = again.map((name) => kind.options.find((one) => one.name === name).label);
  return html`
    <li ref=${box} class="action-card" data-card=${card.id}>
      <div role="group" aria-labelledby=${id}>
        <div class="card-head">
          <div>
            <h3 id=${id} tabindex="-1">${about}</h3>
            <small>${kind.summary} ${input}</small>
          </div>
          <div class="buttons">
            ${mover(-1, W.moveUp, "↑", isFirst)}${mover(1, W.moveDown, "↓", isLast)}
            <button type="button" class="danger" aria-label="${W.remove}: ${about}" onClick=${onRemove}>
              ${W.remove}
            </button>
          </div>
        </div>
        ${general.map((one) => html`<p class="field-error" tabindex="-1">${text(W.reworded(one.text))}</p>`)}
        <div aria-live="polite">${notice && html`<p class="notice warn">${notice}</p>`}</div>
        <div class="fields">${basic.map(field)}</div>
        <details ref=${advanced}><summary>${T.more}</summary><div class="fields">${more.map(field)}</div></details>
        ${kind.options.some((one) => one.placeholders) && html`<${Placeholders} ...${schema} />`}
        <div aria-live="polite">${again.length > 0 && html`<p class="notice warn">${W.secretsAgain(labels)}</p>`}</div>
        ${kind.test && html`<${Test} ...${{ card, kind, rule, inspects, about }} onHostKey=${pin} />`}
      </div>
    </li>`;
}
