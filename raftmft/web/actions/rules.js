// The dialogs for rules. Rules are added and edited on a page of their own, in rule-editor/.

import { admin } from "./fields.js";

export const RULE_ACTIONS = {
  ruleEnable: admin("PATCH /rules/{name}", "rule set {name} --enabled", { body: { enabled: true } }),
  ruleDisable: admin("PATCH /rules/{name}", "rule set {name} --disabled", { body: { enabled: false } }),
};
