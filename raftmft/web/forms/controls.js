// The controls of forms. Each works inside any <form>, is read with `valuesOf`, and fires `input` when it changes.

import { html } from "../preact.js";
import { Choices, Rights } from "./choices.js";
import { Input, Secret, valuesOf } from "./input.js";
import { Picker } from "./picker.js";
import { TextFile } from "./text-file.js";

export { Choices, Input, Picker, Rights, Secret, TextFile, valuesOf };

const BY_TYPE = { picker: Picker, rights: Rights, file: TextFile, choices: Choices, password: Secret };

/** The control for a field of the given `type`. */
export function Control({ type, ...rest }) {
  return BY_TYPE[type] ? html`<${BY_TYPE[type]} ...${rest} />` : html`<${Input} type=${type} ...${rest} />`;
}
