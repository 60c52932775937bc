// The building blocks of actions and their fields. actions.js describes the properties of an action.

export const ROLES = ["viewer", "operator", "admin"];
export const MANAGER = "manager";

/** The manager role is outside the order of ROLES: it has some operator permissions but sees less than a viewer. */
export const mayDo = (role, needed) =>
  role === needed || ROLES.indexOf(role) >= ROLES.indexOf(needed === MANAGER ? "operator" : needed);

/**
 * `option` is added to the command if the field is filled, with {} replaced by the value. If an edit clears the field,
 * `otherwise` is added instead, or `option` with `emptied` as its value. `sentAs: "a.b"` puts the value into the object
 * `a`. A field that `repeats` another must match it, and is not sent.
 */
export const field = (name, option, more) => ({ name, option, ...more });
export const needed = (name, option, more) => field(name, option, { required: true, ...more });
export const [viewer, operator, admin, manager] = [...ROLES, MANAGER].map((role) => (route, command, more) =>
  ({ role, route, command, fields: [], ...more }));

export const flag = { type: "checkbox" };
export const whole = { type: "number" };
export const lines = { type: "lines" };
export const secret = { type: "password" };
export const bytes = { amount: "size" };
export const list = { ...lines, read: linesOf };
export const folded = (...fields) => fields.map((one) => ({ ...one, isFolded: true }));
export const period = { amount: "duration" };

export function linesOf(text) {
  return text.split("\n").map((line) => line.trim()).filter(Boolean);
}

/** The node parses keys in any format but limits the length of each text, so a long text is sent line by line. */
