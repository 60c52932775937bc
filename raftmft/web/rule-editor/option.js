// The control for one option of an action, generated from the node's description of it.

import { ask } from "../api.js";
import { Input, Picker, Secret, TextFile } from "../forms/controls.js";
import { pinValue } from "../forms/input.js";
import { html, useEffect, useState } from "../preact.js";
import { T } from "../texts.js";
import { Bound } from "./bound.js";
import { isChanged, isYes, keptSecrets, withOption } from "./draft.js";

const W = T.ruleEditor;
const TYPING_PAUSE_MS = 150;

/** A path in the cluster. It suggests the homes and shared folders that match its first name. */
function PathInput({ value, ...rest }) {
  const [offers, setOffers] = useState([]);
  const [, contains] = value.match(/^(?:\/:?([^/]*))?$/) ?? [];
  const isAtStart = /^(\/[^/]*)?$/.test(value);
  useEffect(() => {
    if (!isAtStart) return undefined;
    const end = new AbortController();
    const load = () => ask("GET", "/panel/names", { query: { of: "places", contains }, signal: end.signal })
      .then(({ names }) => setOffers(names.map((name) => `${name}/`)), () => {}); // suggestions are optional
    const timer = setTimeout(load, TYPING_PAUSE_MS);
    return () => {
      clearTimeout(timer);
      end.abort();
    };
  }, [contains, isAtStart]);
  return html`<${Input} value=${value} offers=${offers} ...${rest} />`;
}

function Choice({ name, label, hint, choices, value }) {
  const id = `choice-${name}`;
  return html`
    <div class="field text">
      <label for=${id}>${label}</label>
      <select id=${id} name=${name} aria-describedby="${id}-hint">
        ${choices.map((one) => html`
          <option ref=${pinValue} value=${one.value} selected=${one.value.toLowerCase() === value.toLowerCase()}>
            ${one.label}
          </option>`)}
      </select>
      <small id="${id}-hint">${hint}</small>
    </div>`;
}

function controlOf(schema, option, value, shared) {
  const { control, secret, example, choices } = option;
  if (control === "flag") return html`<${Input} type="checkbox" value=${isYes(schema, value)} ...${shared} />`;
  if (control === "connection") return html`<${Picker} of="connections" value=${value} ...${shared} />`;
  if (control === "choice") return html`<${Choice} choices=${choices} value=${value} ...${shared} />`;
  // A secret is never written to the document, not even one that was just typed.
  const all = { ...shared, ...(secret ? { class: "masked" } : { value }), ...(example && { placeholder: example }) };
  if (control === "file") return html`<${TextFile} ...${all} />`;
  if (control === "lines") return html`<${Input} type="lines" ...${all} />`;
  if (secret) return html`<${Secret} ...${shared} />`;
  return html`<${control === "path" ? PathInput : Input} ...${all} />`;
}

/** Says what happens to a stored secret, and lets the administrator remove or keep it. */
function StoredSecret({ card, option: { name, label }, onChange }) {
  const isRemoved = card.removed.includes(name);
  const mustEnter = !isRemoved && (isChanged(card) || card.original.lacks_secrets);
  const toggle = () => onChange((now) =>
    ({ ...now, removed: isRemoved ? now.removed.filter((one) => one !== name) : [...now.removed, name] }));
  const verb = isRemoved ? W.keepSecret : W.removeSecret;
  return html`
    <p class="stored ${mustEnter ? "warn" : ""}">
      <span>${isRemoved ? W.secretRemoved : mustEnter ? W.enterAgain : W.secretStored}</span>
      <button type="button" aria-label="${verb}: ${label}" onClick=${toggle}>${verb}</button>
    </p>`;
}

/** `onChange` takes a function from the current card to the changed one. */
export function Option({ schema, card, option, error, onChange }) {
  const value = card.options[option.name] ?? option.default;
  const shared = {
    name: `${card.id}-${option.name}`, label: option.label,
    hint: [option.required && W.required, option.help, option.placeholders && W.takesPlaceholders]
      .filter(Boolean).join(" "),
    ...(option.required && !keptSecrets(card).includes(option.name) && { "aria-required": true }),
  };
  const onValue = (typed) => onChange((now) =>
    withOption(schema, now, option, typeof typed === "boolean" ? (typed ? "yes" : "no") : typed));
  const isStored = card.original?.secrets.includes(option.name) && !card.options[option.name];
  const wide = ["lines", "file", "path"].includes(option.control) || ["url", "run"].includes(option.name);
  return html`
    <${Bound} onValue=${onValue} error=${error} wide=${wide} data-option=${option.name}>
      ${controlOf(schema, option, value, shared)}
      ${isStored && html`<${StoredSecret} ...${{ card, option, onChange }} />`}
    <//>`;
}
