// The actions that take a file away from the wrong partner, or erase it.

import { admin, field, flag, folded, needed, operator, picker } from "../../actions/fields.js";
import { ask } from "../../api.js";
import { T } from "../../texts.js";

const common = [field("reason", "--reason {}"), ...folded(field("keep_events", "--keep-events", flag))];
const to = needed("move_to", "", picker("places", { sentAs: "to" }));
const sends = ["path", "fingerprint"];

/** The path and the version come from the subject. `query` has the further parameters of the preview. */
const recall = (verb, words, query, fields, body) => operator(`POST /file/${verb}`, `file ${verb} {path}${words}`, {
  fields: [...fields, ...common], body, sends, warns: true,
  impact: `file-${verb}?path&keep_events${query}` });

const erase = (words, query, body) => admin("POST /file/erase", `file erase {path}${words}`, {
  fields: [needed("reason", "--reason {}")], body, sends: ["path"], impact: `file-erase?path${query}`,
  result: ["outcome"],
  reword: ({ outcome, warnings }) => ({ outcome: [outcome, ...warnings.map(T.impact.warning)].join(" ") }),
  progress: ({ path }) => ask("GET", "/file/erase", { query: { path } }).then(T.recalls.progress),
});

export const ACTIONS = {
  fileRemove: recall("remove", "", "", []),
  fileMove: recall("move", " {move_to}", "&to={move_to}", [to]),
  subtreeRemove: recall("remove", " --recursive", "&recursive=true", [], { recursive: true }),
  subtreeMove: recall("move", " {move_to} --recursive", "&to={move_to}&recursive=true", [to],
    { recursive: true }),
  versionHide: { ...recall("remove", " --version {version}", "&version", []), sends: [...sends, "version"] },
  fileErase: erase("", ""),
  subtreeErase: erase(" --recursive", "&recursive=true", { recursive: true }),
  versionErase: { ...erase(" --version {version}", "&version"), sends: ["path", "version"] },
};
