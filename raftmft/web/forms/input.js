// The plain input, and what all controls share. Controls are uncontrolled: a form reads them with `valuesOf`.

import { html, useId, useLayoutEffect, useRef } from "../preact.js";
import { T } from "../texts.js";

const word = (value) => T.words[value] ?? value;

/** Returns the text of each named control, or whether it is checked. A list is one text with one item per line. */
export const valuesOf = (form) => Object.fromEntries(
  [...form.elements].filter(({ name }) => name).map((at) => [at.name, at.type === "checkbox" ? at.checked : at.value]));

/** Accepts a list as an array, or as a text with one item per line. */
export const itemsOf = (value) => (Array.isArray(value) ? value : String(value ?? "").split("\n").filter(Boolean));

/** Tells the form that a script has changed this control. */
export const announce = (control) => control.dispatchEvent(new Event("input", { bubbles: true }));

/** Carries the value of a control that consists of several elements, and reports each change to the form. */
export function Value({ name, value }) {
  const [input, last] = [useRef(), useRef(value)];
  useLayoutEffect(() => {
    if (last.current !== value) announce(input.current);
    last.current = value;
  }, [value]);
  return html`<input ref=${input} type="hidden" name=${name} value=${value} />`;
}

export const hintOf = (id, hint) => hint && html`<small id="${id}-hint">${hint}</small>`;
export const attributesOf = (id, hint) =>
  ({ id, "aria-describedby": hint ? `${id}-hint` : null, autocomplete: "off", spellcheck: false });

/**
 * The `ref` of an <option>. Preact omits the attribute `value` if it equals the text, so a browser that translates the
 * page would change the value too.
 */
export const pinValue = (option) => option?.setAttribute("value", option.value);

/** A labeled input. `choices` makes it a drop-down list, `offers` suggests values, and `words` labels both. */
export function Input({
  name, label = T.labels[name], hint = T.hints[name], type = "text", choices, offers, value, words = word, ...rest
}) {
  const id = useId();
  const all = { ...attributesOf(id, hint), name, ...rest };
  const option = (one) => html`
    <option ref=${pinValue} value=${one} defaultSelected=${one === value}>${words(one)}</option>`;
  const control = choices ? html`<select ...${all}>${choices.map(option)}</select>`
    : type === "lines" ? html`<textarea rows="3" defaultValue=${value} ...${all} />`
    : type === "checkbox" ? html`<input type="checkbox" defaultChecked=${value} ...${all} />`
    : html`<input type=${type} defaultValue=${value} autocapitalize="off" list=${offers && `${id}-list`} ...${all} />`;
  return html`
    <div class="field ${type}">
      <label for=${id}>${label}</label>${control}${hintOf(id, hint)}
      ${offers && html`<datalist id="${id}-list">${offers.map(option)}</datalist>`}
    </div>`;
}

/** A password or other secret. It is never prefilled. `stored` says that the cluster already has a value. */
export function Secret({ name, hint = T.hints[name], stored, value: _, ...rest }) {
  const hints = [stored && T.forms.isStored, hint].filter(Boolean);
  return html`<${Input} autocomplete="new-password" ...${rest} name=${name} type="password" hint=${hints.join(" ")}
    required=${rest.required && !stored} placeholder=${stored ? "••••••••" : null} />`;
}
