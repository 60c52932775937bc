// The rule that is being edited, as plain data, and the requests that follow from it.
//
// A *card* is one action: `{id, kind, options, original, removed, replaced}`. `options` has only the options that
// differ from their defaults or that the stored action spells out, so an action that is not edited is sent back exactly
// as it came. `original` is the stored step, if any, and `removed` names those of its secrets that are to be deleted.
// `replaced` names the options that are not sent because another was given instead, such as a connection.

import { fieldsOf as definedFields } from "../actions/fields.js";
import { ask } from "../api.js";
import { exactSize } from "../shared/format.js";

export const INSPECT = "inspect";
export const SCHEDULE = "schedule";
/** The lists of cards, by their names in a request. The node numbers their steps consecutively. */
export const STEP_LISTS = ["steps", "failure_steps"];
const LINES = ["actions", "on_failure"];
/** The fields of the rule's model on the node. Its actions are the cards. */
export const FIELDS = definedFields("rule", { without: LINES });
const namesOf = (fits) => FIELDS.filter(fits).map(({ name }) => name);
export const LISTS = namesOf(({ multiple, type }) => multiple || type === "lines");
const SIZES = namesOf(({ amount }) => amount === "size");
const NUMBERS = namesOf(({ type }) => type === "number");
let lastId = 0;

export const newCard = (kind, original = null) =>
  ({ id: ++lastId, kind, options: { ...original?.options }, original, removed: [], replaced: [] });

/** Returns the rule's fields as the form shows them. */
export function fieldsOf(rule, { defaults }) {
  const typed = (name, value) =>
    (SIZES.includes(name) ? (value ? exactSize(value) : "") : NUMBERS.includes(name) ? String(value) : value);
  return Object.fromEntries(Object.keys(defaults).filter((name) => !LINES.includes(name))
    .map((name) => [name, typed(name, (rule ?? defaults)[name])]));
}

export const isYes = (schema, text) => schema.yes.includes(text.trim().toLowerCase());

/** The names of the options of a kind of action for which another one has been given. */
export const replacedIn = (kind, options) =>
  kind.options.filter(({ replaced_by }) => options[replaced_by]).map(({ name }) => name);

/** Returns the card with another value for an option. Restoring a value also restores its original spelling. */
export function withOption(schema, card, option, value) {
  const meaning = (text) => (option.control === "flag" ? isYes(schema, text)
    : option.control === "choice" ? text.toLowerCase() : text.replace(/\r\n?/g, "\n"));
  const [before, options] = [card.original?.options[option.name], { ...card.options, [option.name]: value }];
  if (before !== undefined && meaning(before) === meaning(value)) options[option.name] = before;
  else if (meaning(option.default) === meaning(value)) delete options[option.name];
  const replaced = replacedIn(schema.kinds.find(({ name }) => name === card.kind), options);
  return { ...card, options, replaced };
}

/** The stored secrets that have been neither replaced nor removed. */
export const keptSecrets = (card) => (card.original?.secrets ?? [])
  .filter((name) => !card.options[name] && !card.removed.includes(name) && !card.replaced.includes(name));

const sorted = (options) => JSON.stringify(Object.entries(options).sort());
export const isChanged = (card) =>
  !card.original || card.removed.length > 0 || sorted(card.options) !== sorted(card.original.options);

export const stepOf = (card) => ({
  kind: card.kind, secrets: keptSecrets(card), stored: card.original?.stored ?? 0,
  options: Object.fromEntries(Object.entries(card.options).filter(([name]) => !card.replaced.includes(name))),
});

export const hasResult = (kinds, { kind, options }) => kinds[kind].has_result
  || (!!kinds[kind].result_needs && !!(options[kinds[kind].result_needs] || options.name));

/** Whether a kind of action writes files that can be private. */
export const isProducer = (kinds, name) => kinds.copy.takes_private_result_of.includes(name);

/** Whether a step writes files that are private if the rule's results are. */
export const mayBePrivate = (kinds, step) => !step.options.to && (step.kind === "unzip" || hasResult(kinds, step));

/** For each card, the card whose result it works on, or null for the source file. As in features/rules/inputs.py. */
export function producersOf(kinds, cards, arePrivate) {
  const isPrivate = (card) => arePrivate && mayBePrivate(kinds, card);
  const writes = (card) => isPrivate(card) || hasResult(kinds, card);
  const found = cards.map(({ kind, options: { file } }, at) => {
    const earlier = cards.slice(0, at).filter(writes);
    const taken = earlier.findLast((card) => (file ? file === "result"
      : kinds[kind][isPrivate(card) ? "takes_private_result_of" : "takes_result_of"].includes(card.kind)));
    return taken && kind === "copy" ? earlier.at(-1) : taken ?? null;
  });
  const isUsed = (producer) => cards.some(({ kind }, at) =>
    found[at] === producer && (kinds[kind].takes_unused_result || kinds[kind].takes_private_result_of.length > 0));
  cards.forEach(({ kind, options: { file } }, at) => {
    const latest = cards.slice(0, at).findLast(isPrivate);
    if (latest && kinds[kind].takes_unused_result && !file && !isUsed(latest)) found[at] = latest;
  });
  return found;
}

/** Returns the typed fields that differ from `initial`. Settings of a trigger that is not chosen are reset. */
export function changedFields(fields, initial) {
  const effective = {
    ...fields,
    ...(!fields.on.includes(SCHEDULE) && { schedule: "" }),
    ...(fields.on.includes(INSPECT) ? { order: initial.order, results: initial.results }
      : { hold: false, quarantine: "" }),
  };
  const text = (value) => JSON.stringify(Array.isArray(value) ? value.toSorted() : value);
  return Object.fromEntries(Object.entries(effective).filter(([name, value]) => text(value) !== text(initial[name])));
}

export const haveStepsChanged = (cards, stored = []) => cards.length !== stored.length
  || cards.some((card, at) => isChanged(card) || card.original.stored !== stored[at].stored);

/** Converts typed fields for the API. Returns `{body, errors}`; a field that has an error is not in the body. */
export async function bodyOf(typed, words) {
  const [body, errors] = [{}, []];
  for (const [field, value] of Object.entries(typed)) {
    try {
      if (SIZES.includes(field)) {
        body[field] = value.trim() ? await ask("GET", "/panel/amount", { query: { kind: "size", text: value } }) : 0;
      } else if (NUMBERS.includes(field)) {
        if (!/^\d{1,9}$/.test(value) || !Number(value) || Number(value) > words.most[field]) {
          throw new Error(words.between(words.most[field]));
        }
        body[field] = Number(value);
      } else body[field] = value;
    } catch ({ message }) {
      errors.push({ step: 0, field, text: message });
    }
  }
  return { body, errors };
}
