// Turns an action and the values of its form into a request, a preview and the equivalent command.

import { ask } from "../api.js";
import { exactSize, localTime, quoted } from "../shared/format.js";
import { T } from "../texts.js";

const PROGRESS_EVERY_MS = 1000;

/** Formats an API value as it would be typed into the field. */
export function typedOf({ type, amount }, value) {
  if (Array.isArray(value)) return value.join("\n");
  if (value && amount === "size") return exactSize(value);
  return value && type === "datetime-local" ? localTime(value).slice(0, 16) : value;
}

function valueOf({ type, read }, typed) {
  if (type === "datetime-local") return typed && new Date(typed).toISOString();
  return read ? read(typed) : typed;
}

const isFilled = (value) => (value ?? "") !== "" && value !== false;
const isNumber = ({ type, amount }) => type === "number" || !!amount;

/** The fields to send. Sending others would undo concurrent changes, and an older cluster rejects newer fields. */
const given = (action, values, before) =>
  action.fields.filter(({ name }) => (action.edits ? values[name] !== before[name] : isFilled(values[name])));

/** Returns the command's arguments, which never include secrets. `before` has the fields' initial values. */
export function commandOf(action, values, before = {}) {
  const options = given(action, values, before).flatMap((one) => {
    if (!isFilled(values[one.name])) {
      return one.otherwise ?? one.option.replace("{}", isNumber(one) ? one.reset ?? 0 : one.emptied ?? "''");
    }
    if (!one.option?.includes("{}")) return one.option;
    return [valueOf(one, values[one.name])].flat().map((value) => one.option.replace("{}", () => quoted(value)));
  });
  const word = (_, key) => quoted(isFilled(values[key]) ? values[key] : action.body?.[key] ?? key.toUpperCase());
  return [action.command.replace(/{(\w+)}/g, word), ...options].filter(Boolean).join(" ");
}

/** Performs the action and returns the response. `tell` receives progress. `values.confirmation` is as for `ask`. */
export async function perform(action, values, before, tell, signal) {
  const [method, path] = action.route.replace(/{(\w+)}/g, (_, key) => encodeURIComponent(values[key])).split(" ");
  if (action.run) return action.run({ path, values, tell, signal });
  const body = await bodyOf(action, values, before);
  const request = { body: Object.keys(body).length ? body : undefined, confirmation: values.confirmation };
  // The request itself reports errors. A line that arrives after its end is dropped.
  const report = () => action.progress(values).then((line) => timer && tell(line), () => {});
  let timer = action.progress && setInterval(report, PROGRESS_EVERY_MS);
  const answer = await ask(method, path, request).finally(() => { timer = clearInterval(timer); }).then(action.reword);
  return action.follow ? action.follow(answer, { body, isTrial: !!action.isTrial, tell, signal }) : answer;
}

/** Returns the body of the action's request. Throws an Error that names the field if a value cannot be read. */
export async function bodyOf(action, values, before = {}) {
  const body = { ...action.body };
  for (const name of action.sends ?? []) body[name] = values[name];
  const fields = given(action, values, before).filter(({ inRoute }) => !inRoute);
  if (action.edits && !fields.length) throw new Error(T.unchanged);
  for (const one of fields) {
    if (one.repeats) {
      if (values[one.name] !== values[one.repeats]) throw new Error(T.entriesDiffer(T.labels[one.repeats]));
      continue;
    }
    const [key, inner] = (one.sentAs ?? one.name).split(".");
    const value = await sent(one, values[one.name]);
    body[key] = inner ? { ...body[key], [inner]: value } : value;
  }
  return body;
}

/** Returns the dry run of an action that has a `trial`. */
export const asTrial = (action) => ({ ...action, body: action.trial, isTrial: true });

/** Returns the values that the action's preview depends on, or null if it has none or one of them is missing. */
export function impactInput(action, values) {
  const isMissing = ({ name, required }) => required && name !== "reason" && !isFilled(values[name]);
  if (!action.impact || action.fields.some(isMissing)) return null;
  if (!action.impact.includes("?")) return [];
  const parameters = action.impact.split("?")[1].split("&").map((parameter) => {
    const [key, text = `{${key}}`] = parameter.split("=");
    const name = text.match(/^{(\w+)}$/)?.[1];
    return { key, name, value: name ? values[name] : text };
  });
  const input = parameters.filter(({ name, value }) => !name || isFilled(value) || (action.edits && value != null));
  return input.length ? input : null;
}

/** Asks the node what the action would destroy. `input` comes from `impactInput`. */
export async function impactOf(action, input, signal) {
  const query = new URLSearchParams();
  for (const { key, name, value } of input) {
    query.set(key, await sent(action.fields.find((one) => one.name === name && one.amount) ?? {}, value));
  }
  return ask("GET", `/impact/${action.impact.split("?")[0]}?${query}`, { signal });
}

function sent(one, typed) {
  if (typed === "" && isNumber(one)) return one.reset ?? 0;
  if (one.amount) {
    if (one.emptied && typed === one.emptied) return 0;
    return ask("GET", "/panel/amount", { query: { kind: one.amount, text: typed } }).catch(({ message }) => {
      throw new Error(`${T.labels[one.name] ?? one.label}: ${message}`);
    });
  }
  if (one.type !== "number") return valueOf(one, typed);
  // Serial numbers have 64 bits. Rounding one would select another certificate, whereas a string is safely rejected.
  return Number.isSafeInteger(Number(typed)) ? Number(typed) : JSON.rawJSON?.(typed) ?? typed;
}
