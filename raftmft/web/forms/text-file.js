// A text that is pasted, or read from a file in the browser.

import { html, useId, useRef, useState } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { announce, attributesOf, hintOf } from "./input.js";

const MAX_FILE_BYTES = 128 << 10;

export function base64Of(bytes) {
  const STEP = 1 << 15; // the number of a function's arguments is limited
  const parts = Array.from({ length: Math.ceil(bytes.length / STEP) },
    (_, at) => String.fromCharCode(...bytes.subarray(at * STEP, (at + 1) * STEP)));
  return btoa(parts.join(""));
}

/** The encoding that the byte order mark names. TextDecoder does not choose by the mark itself. */
function encodingOf([first, second]) {
  if (first === 0xff && second === 0xfe) return "utf-16le";
  return first === 0xfe && second === 0xff ? "utf-16be" : "utf-8";
}

/** Decodes a file as editors and Windows tools save it. A binary (DER) certificate is converted to PEM. */
export function textOf(bytes) {
  if (bytes[0] === 0x30 && bytes[1] === 0x82 && bytes[4] === 0x30) {
    return `-----BEGIN CERTIFICATE-----\n${base64Of(bytes).replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
  }
  let text;
  try {
    text = new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes);
  } catch {
    text = new TextDecoder("windows-1252").decode(bytes);
  }
  if (text.includes("\0")) throw new Error(T.forms.notText);
  return text.replace(/\r\n?/g, "\n");
}

/** With `multiple`, each file is added to the text instead of replacing it. `most` limits a file's bytes. */
export function TextFile({
  name, label = T.labels[name], hint = T.hints[name], value, multiple, stored, most = MAX_FILE_BYTES, ...rest
}) {
  const [id, area, chooser] = [useId(), useRef(), useRef()];
  const [{ said, isError }, say] = useState({});
  const hints = [stored && T.forms.isStored, hint].filter(Boolean).join(" ");

  async function read(files) {
    try {
      const large = files.find((file) => file.size > most);
      if (large) throw new Error(T.forms.tooLarge(large.name, size(most)));
      const texts = await Promise.all(files.map(async (file) => textOf(new Uint8Array(await file.arrayBuffer()))));
      const all = multiple ? [area.current.value, ...texts].map((text) => text.trim()).filter(Boolean) : [texts[0]];
      area.current.value = all.join("\n");
      announce(area.current);
      say({ said: T.forms.loaded(files.map((file) => file.name)) });
    } catch ({ message }) {
      say({ said: message, isError: true });
    }
    chooser.current.value = ""; // so that the same file can be chosen again
  }

  function onDrop(event) {
    if (!event.dataTransfer.files.length) return;
    event.preventDefault();
    read([...event.dataTransfer.files]);
  }

  return html`
    <div class="field lines text-file">
      <label for=${id}>${label}</label>
      <textarea ref=${area} name=${name} rows="3" defaultValue=${value} placeholder=${T.forms.pasteOrChoose}
        onDrop=${onDrop} ...${attributesOf(id, hints)} ...${rest} required=${rest.required && !stored} />
      <div class="chooser">
        <button type="button" aria-label=${T.forms.chooseFileFor(label)} onClick=${() => chooser.current.click()}>
          ${T.forms.chooseFile}
        </button>
        <small aria-live="polite" class=${isError ? "bad" : ""}>${said}</small>
        <input ref=${chooser} type="file" hidden multiple=${multiple}
          onChange=${({ target }) => target.files.length && read([...target.files])} />
      </div>
      ${hintOf(id, hints)}
    </div>`;
}
