// Lists of KEY=VALUE lines that are edited as rows: the group mappings and the account template of a directory.

import { fieldsOf } from "../actions/fields.js";
import { DEFINITIONS } from "../definitions.js";
import { html, useId, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { hintOf, Input, itemsOf, Value, valuesOf } from "./input.js";
import { Picker } from "./picker.js";

/**
 * `Row` shows the controls of a row, whose names are `names.key` and `names.value`. `write(key, typed)` converts the
 * value of the second control to the text after the equals sign. A row that was not edited keeps its text.
 */
function Pairs({ name, label, hint, value, Row, add, write = (_, typed) => typed, firstKey = "" }) {
  const [id, group] = [useId(), useRef()];
  const [rows, setRows] = useState(() => itemsOf(value).map((line, number) => {
    const [, key, text] = line.match(/^([^=]*)=?(.*)$/);
    return { number, key, text, first: { key, text } };
  }));
  const count = useRef(rows.length);
  const namesOf = ({ number }) => ({ key: `${name}.${number}.key`, value: `${name}.${number}.value` });

  function read(row, { target }) {
    const [values, names] = [valuesOf(group.current), namesOf(row)];
    const key = values[names.key].trim();
    const isReset = target.localName === "select" && target.name === names.key; // the row gets another control
    const news = isReset ? { text: "", first: { key, text: "" } } : { text: write(key, values[names.value]) };
    setRows((all) => all.map((one) => (one.number === row.number ? { ...one, key, ...news } : one)));
  }

  const append = () =>
    setRows([...rows, { number: count.current++, key: firstKey, text: "", first: { key: firstKey, text: "" } }]);
  const remove = (row) => setRows(rows.filter((one) => one !== row));
  const shown = useRef(rows.length);
  useLayoutEffect(() => { // the focus moves to a new row, or to the Add button if its row is gone
    const lastRow = [...group.current.querySelectorAll(".pair")].at(-1);
    if (rows.length > shown.current) lastRow.querySelector("input, select").focus();
    if (rows.length < shown.current) group.current.querySelector(".add").focus();
    shown.current = rows.length;
  }, [rows.length]);

  return html`
    <fieldset ref=${group} class="choices" aria-describedby=${hint ? `${id}-hint` : null}>
      <legend>${label}</legend>
      ${hintOf(id, hint)}
      ${rows.map((row, at) => html`
        <div class="pair" key=${row.number} role="group" aria-label=${T.forms.row(label, at + 1)}
          onInput=${(event) => read(row, event)}>
          <${Row} names=${namesOf(row)} ...${{ setting: row.first.key, text: row.first.text }} />
          <button type="button" onClick=${() => remove(row)}>${T.forms.removeRow}</button>
        </div>`)}
      <div class="chooser"><button type="button" class="add" onClick=${append}>${add}</button></div>
      <${Value} name=${name} value=${rows.map(({ key, text }) => `${key}=${text}`).join("\n")} />
    </fieldset>`;
}

const Mapping = ({ names, setting, text }) => html`
  <${Picker} name=${names.key} label=${T.labels.group} of="groups" value=${setting} required />
  <${Input} name=${names.value} label=${T.forms.ldapGroup} value=${text} required />`;

export const GroupMap = (props) => html`<${Pairs} ...${props} Row=${Mapping} add=${T.forms.addMapping} />`;

const OF_USER = Object.fromEntries(fieldsOf("user").map((field) => [field.name, field]));
const labelOf = (setting) => T.labels[setting] ?? OF_USER[setting].label;

/** The node reads a template's values as a configuration file has them, so sizes and times are sent as typed. */
function Setting({ names, setting, text }) {
  const { type, of, multiple } = OF_USER[setting] ?? {};
  const control = { key: setting, name: names.value, label: labelOf(setting), hint: null, required: true };
  const isFlag = type === "checkbox" || setting === "enabled";
  return html`
    <${Input} name=${names.key} label=${T.forms.setting} choices=${DEFINITIONS.template} value=${setting}
      words=${labelOf} />
    ${type === "picker" ? html`<${Picker} ...${{ ...control, of, multiple }} value=${text && JSON.parse(text)} />`
    : html`<${Input} ...${control} choices=${isFlag ? ["", "true", "false"] : null} value=${text}
        words=${(flag) => ({ true: T.yes, false: T.no })[flag]} />`}`;
}

const writeSetting = (setting, typed) => (OF_USER[setting]?.multiple ? JSON.stringify(itemsOf(typed)) : typed);

export const Template = (props) => html`
  <${Pairs} ...${props} Row=${Setting} add=${T.forms.addSetting} write=${writeSetting} firstKey="quota_bytes" />`;
