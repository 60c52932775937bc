// Actions on groups, shared folders and grants.

import { T } from "../texts.js";
import { field, fieldsOf, flag, needed, operator, picker } from "./fields.js";

const ofGroup = fieldsOf("group", {
  first: ["protocols", "totp_required", "links", "link_protection"],
  changed: { link_protection: {
    choices: Object.keys(T.linkProtections), words: (value) => T.linkProtections[value] } } });
const ofFolder = fieldsOf("folder");
/** The folder is part of the route, and `path` is renamed because its label differs from that of other paths. */
export const ofGrant = fieldsOf("grant", {
  first: ["folder", "rights"],
  changed: { folder: { option: "", inRoute: true }, path: { name: "inside", sentAs: "path" } } });
const grant = (kind) => operator("POST /folders/{folder}/grants", "folder grant {folder}", {
  fields: [needed(kind, `--${kind} {}`, picker(`${kind}s`)), ...ofGrant], warns: true });
const revoke = (kind) => operator(`DELETE /folders/{folder}/grants?${kind}={name}&at={at}&path={path}`,
  `folder revoke {folder} --${kind} {name} --at {at} --path {path}`,
  { impact: `folder-revoke?name={folder}&${kind}={name}&at&path` });

export const SHARING = {
  groupAdd: operator("POST /groups", "group add {name}", { fields: [needed("name"), ...ofGroup] }),
  groupSet: operator("PATCH /groups/{name}", "group set {name}", { fields: ofGroup, edits: true, warns: true }),
  groupRemove: operator("DELETE /groups/{name}", "group remove {name}", { confirm: "name", leadsTo: "groups",
    impact: "group-remove?name" }),
  groupJoin: operator("POST /groups/{name}/members", "group member add {name}", {
    fields: [needed("users", "{}", picker("users", { multiple: true }))], warns: true }),
  groupLeave: operator("DELETE /groups/{name}/members?user={user}", "group member remove {name} {user}", {
    impact: "group-member-remove?name&user" }),
  folderAdd: operator("POST /folders", "folder add {name}", { fields: [needed("name"), ...ofFolder] }),
  folderSet: operator("PATCH /folders/{name}", "folder set {name}", { fields: ofFolder, edits: true }),
  folderRemove: operator("DELETE /folders/{name}?force={with_files}", "folder remove {name}", {
    fields: [field("with_files", "--force", { ...flag, inRoute: true })], confirm: "name", leadsTo: "folders",
    impact: "folder-remove?name&force={with_files}" }),
  groupGrant: grant("group"),
  userGrant: grant("user"),
  groupAccess: grant("group"),
  userAccess: grant("user"),
  groupRevoke: revoke("group"),
  userRevoke: revoke("user"),
};
