// Connects a control of forms/ to the editor's state, and shows its error next to it.

import { html, useId, useLayoutEffect, useRef } from "../preact.js";
import { T } from "../texts.js";
import { text } from "../widgets.js";

const CONTROL = "input:not([type=hidden], [type=file]), textarea, select";

/** Calls `onValue` with the text of the control inside it, or with whether its checkbox is checked. */
export function Bound({ onValue, error, wide, children, ...rest }) {
  const [id, box] = [useId(), useRef()];
  useLayoutEffect(() => {
    if (!error) return undefined;
    const control = box.current.querySelector(CONTROL);
    const described = control.getAttribute("aria-describedby");
    control.setAttribute("aria-invalid", "true");
    control.setAttribute("aria-describedby", [id, described].filter(Boolean).join(" "));
    return () => {
      control.removeAttribute("aria-invalid");
      described ? control.setAttribute("aria-describedby", described) : control.removeAttribute("aria-describedby");
    };
  }, [error]);
  const onInput = () => {
    const control = box.current.querySelector("[name]:not([name=''])");
    onValue(control.type === "checkbox" ? control.checked : control.value);
  };
  return html`
    <div ref=${box} class="bound ${wide ? "wide" : ""}" onInput=${onInput} ...${rest}>
      ${children}
      ${error && html`<p id=${id} class="field-error">${text(T.ruleEditor.reworded(error))}</p>`}
    </div>`;
}
