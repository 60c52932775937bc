// The building blocks of the text of the control panel and the web client.

import { number } from "./format.js";

export const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;
export const listed = (names) => new Intl.ListFormat("en").format(names);
/** Capitalizes a phrase from the node, and adds a period if it has none. */
export const sentence = (phrase) => `${phrase[0].toUpperCase()}${phrase.slice(1)}${/[.?]$/.test(phrase) ? "" : "."}`;
/**
 * `label` is the text of the button, of the dialog's title and, unless `more.submit` is set, of its submit button.
 * `effect` is a string, or a function of the subject.
 */
export const action = (label, effect, more) =>
  ({ label, effect: typeof effect === "string" ? () => effect : effect, ...more });
export const edit = (effect, more) => action("Edit", effect, { submit: "Save", ...more });
/** Merges the text of several areas. Objects such as `labels` and `actions` are merged one level deep. */
export const merged = (...areas) => areas.flatMap(Object.entries).reduce((all, [key, value]) =>
  ({ ...all, [key]: value.constructor === Object ? { ...all[key], ...value } : value }), {});
