// Form fields.

import { html, useId, useRef, useState } from "./shared/preact.js";

/** An input with its label and an optional hint. `options`, a list of `[value, label]`, makes it a select. */
export function Field({ label, hint, type = "text", options, value, checked, ...rest }) {
  const id = useId();
  const common = { id, "aria-describedby": hint && `${id}-hint`, ...rest };
  const control = () => {
    if (type === "textarea") return html`<textarea defaultValue=${value} ...${common} />`;
    if (!options) return html`<input type=${type} defaultValue=${value} defaultChecked=${checked} ...${common} />`;
    return html`
      <select ...${common}>
        ${options.map(([key, name]) => html`<option value=${key} defaultSelected=${key === value}>${name}</option>`)}
      </select>`;
  };
  return html`
    <div class="field ${type === "checkbox" ? type : ""}">
      <label for=${id}>${label}</label>
      ${control()}
      ${hint && html`<small id="${id}-hint">${hint}</small>`}
    </div>`;
}

/** Returns the values of a form's fields by name: a boolean for a checkbox, and otherwise text. */
export const valuesOf = (form) => Object.fromEntries([...form.elements]
  .filter(({ name, type, checked }) => name && (type !== "radio" || checked))
  .map(({ name, type, checked, value }) => [name, type === "checkbox" ? checked : value]));

/**
 * Returns `{error, isBusy, attempt}`. `attempt(work)` is an event handler that awaits `work(values)`, with the values
 * of the form if one was submitted, and keeps its error. It ignores events while `work` is running.
 */
export function useAttempt() {
  const [state, setState] = useState({});
  const isRunning = useRef(false);
  const attempt = (work) => async (event) => {
    event?.preventDefault();
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isBusy: true });
    try {
      await work(event?.type === "submit" ? valuesOf(event.target) : undefined);
      setState({});
    } catch (error) {
      setState({ error });
    } finally {
      isRunning.current = false;
    }
  };
  return { ...state, attempt };
}
