// Actions that take a file with many resources.

import { T } from "../texts.js";
import { field, flag, folded, lines, needed, operator, secret } from "./fields.js";

function documentOf(text) {
  try {
    return JSON.parse(text.trim());
  } catch ({ message }) {
    throw new Error(T.noJson(message));
  }
}

export const DOCUMENTS = {
  apply: operator("POST /apply", "apply", {
    fields: [needed("document", "-f FILE", { ...lines, read: documentOf }), field("prune", "--prune", flag),
      field("only_new", "", { ...flag, hasNoCommand: true }),
      ...folded(field("secrets", "", { ...secret, read: documentOf, hasNoCommand: true }))],
    trial: { dry_run: true }, confirm: "cluster", confirmIf: "prune",
    result: ["changes", "losses", "warnings", "skipped"] }),
};
