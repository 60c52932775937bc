// Every action of the panel, with its API route and the equivalent command. Each area has a file in actions/,
// or in its directory below features/.
//
// An action's values come from its subject (the row or page that it was started from) and from its fields.
// A {name} in `route` or `command` is replaced by the value of that name. An action can have these properties:
//
//   route      the API request. Without a route, the dialog only shows the command to run on a host
//   body       values that are sent in addition to the fields
//   sends      the names of further values to send: of the subject, or the `fingerprint` of the preview
//   run        a function that is called instead of sending a single request; its values include the `impact`
//   edits      the fields start with the subject's values, and only changed fields are sent
//   confirm    the name of the value that must be typed to confirm
//   confirmIf  confirmation is required only if this field is set
//   trial      the body of a dry run, whose result is shown first
//   trialIf    the dry run is made only if this field is set
//   follow     a function that continues after the request, with its response, and returns the response to show
//   progress   a function that asks the node for a line about the running request
//   result     the keys of the response to show
//   warns      instead of `result`: the response is shown only if it has `warnings`
//   show       a function that returns the markup of a response or dry run, instead of the keys in `result`
//   reword     a function that converts the response for display
//   leadsTo    the page to open afterward; `leadsWith` makes its query from the response
//   together   for selected rows: a function that combines their subjects into one, for a single request
//   impact     the preview below /impact/ that the dialog shows first. A parameter `key` sends the value of that name,
//              `key={other}` sends another value, and `key=text` sends a constant

import { BACKUPS } from "./actions/backups.js";
import { DIRECTORIES } from "./actions/directories.js";
import { DOCUMENTS } from "./actions/documents.js";
import { EVENT_ACTIONS } from "./actions/events.js";
import { admin } from "./actions/fields.js";
import { INVITATIONS } from "./actions/invitations.js";
import { MEMBERS } from "./actions/members.js";
import { RETENTION } from "./actions/retention.js";
import { RULE_ACTIONS } from "./actions/rules.js";
import { SECURITY } from "./actions/security.js";
import { SHARING } from "./actions/sharing.js";
import { USERS } from "./actions/users.js";
import { FEATURES } from "./features/actions.js";

export { MANAGER, mayDo } from "./actions/fields.js";
export { asTrial, commandOf, impactInput, impactOf, perform, typedOf } from "./actions/perform.js";

export const ACTIONS = {
  ...BACKUPS,
  ...DIRECTORIES,
  ...DOCUMENTS,
  ...EVENT_ACTIONS,
  ...INVITATIONS,
  ...MEMBERS,
  ...RETENTION,
  ...SECURITY,
  ...SHARING,
  ...USERS,
  ...Object.assign({}, ...FEATURES.map((feature) => feature.ACTIONS)),

  ...RULE_ACTIONS,
  ruleRemove: admin("DELETE /rules/{name}", "rule remove {name}", { confirm: "name", leadsTo: "rules",
    impact: "rule-remove?name" }),
};
