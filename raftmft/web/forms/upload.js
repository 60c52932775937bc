// A file that is sent to the node as it is, so that the node detects its format and encoding.

import { html, useId, useState } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { attributesOf, hintOf, Value } from "./input.js";
import { base64Of } from "./text-file.js";

/** The value is JSON with the file's `name`, and its `data` in base64. `most` limits the file's bytes. */
export function Upload({ name, label = T.labels[name], hint = T.hints[name], most, required }) {
  const id = useId();
  const [value, setValue] = useState("");

  async function read({ target }) {
    const [file] = target.files;
    setValue("");
    try {
      if (file?.size > most) throw new Error(T.forms.tooLarge(file.name, size(most)));
      const data = file && base64Of(new Uint8Array(await file.arrayBuffer()));
      if (file && file === target.files[0]) setValue(JSON.stringify({ name: file.name, data }));
      target.setCustomValidity("");
    } catch ({ message }) {
      target.setCustomValidity(message);
      target.reportValidity();
    }
  }

  // Browsers report no change if the same file is chosen again, although it may have been corrected.
  function forget({ target }) {
    target.value = "";
    setValue("");
  }

  return html`
    <div class="field">
      <label for=${id}>${label}</label>
      <input type="file" required=${required} onClick=${forget} onChange=${read} ...${attributesOf(id, hint)} />
      ${hintOf(id, hint)}
      <${Value} name=${name} value=${value} />
    </div>`;
}
