// Every action of the panel, with its API route and the equivalent command. The text is in texts.js.
//
// An action's values come from its subject (the row or page that it was started from) and from its fields.
// A {name} in `route` or `command` is replaced by the value of that name. An action can have these properties:
//
//   route      the API request. Without a route, the dialog only shows the command to run on a host
//   body       values that are sent in addition to the fields
//   run        a function that is called instead of sending a single request
//   edits      the fields start with the subject's values, and only changed fields are sent
//   confirm    the name of the value that must be typed to confirm
//   confirmIf  confirmation is required only if this field is set
//   trial      the body of a dry run, whose result is shown first
//   follow     a function that continues after the request, with its response, and returns the response to show
//   result     the keys of the response to show
//   reword     a function that converts the response for display
//   leadsTo    the page to open afterward
//   impact     the preview below /impact/ that the dialog shows first. A parameter `key` sends the value of that name,
//              `key={other}` sends another value, and `key=text` sends a constant

import {
  admin, bytes, field, flag, folded, lines, linesOf, list, manager, MANAGER, mayDo, needed, operator, period, ROLES,
  secret, viewer, whole,
} from "./actions/fields.js";
import { ask } from "./api.js";
import { followJob, followRecreation, followRestore } from "./backup-jobs.js";
import { exactSize, localTime, quoted } from "./format.js";
import { checkAudit, checkFiles, doctor, removeMember } from "./jobs.js";
import { T } from "./texts.js";

export { MANAGER, mayDo };

const MODES = ["active", "standby", "witness"];
const RIGHTS = ["read-only", "drop-box", "pick-up", "all", "none"];
const byKeepers = { result: ["outcome"], reword: ({ done }) => ({ outcome: done ? T.inForce : T.needsSecond }) };
const ttl = field("ttl_s", "--ttl {}", { amount: "duration" });
const role = (option) => needed("role", option, { choices: [...ROLES, MANAGER] });
const limit = (name, option, more) => field(name, option, { emptied: "none", ...more });
const password = field("password", "--password-stdin", secret);
const note = field("note", "--note {}");
const quota = field("quota_bytes", "--quota {}", bytes);
const maxFiles = field("max_files", "--max-files {}", whole);
const maxDirectories = field("max_directories", "--max-directories {}", whole);
const limits = folded(
  field("max_sessions", "--max-sessions {}", whole), field("max_upload_bytes", "--max-upload {}", bytes),
  field("upload_rate", "--upload-rate {}", bytes), field("download_rate", "--download-rate {}", bytes),
  limit("names", "--names {}"), limit("networks", "--networks {}"), limit("hours", "--hours {}"));
const ofUser = [
  password, field("must_change_password", "--must-change-password", { ...flag, otherwise: "--may-keep-password" }),
  limit("groups", "--group {}", list), quota, field("read_only", "--read-only", { ...flag, otherwise: "--read-write" }),
  ...folded(note, limit("expires", "--expires {}", { type: "datetime-local" }), maxFiles, maxDirectories),
  ...limits];
const ofGroup = [note, limit("managers", "--manager {}", list), ...limits];
const ofFolder = [note, quota, maxFiles, maxDirectories];
const either = (name, word) => field(name, `--${word}`, { ...flag, otherwise: `--no-${word}` });
const texts = (...names) => names.map((name) => field(name, `--${name.replace("_", "-")} {}`));
const ofRule = [
  needed("on", "--on {}", list), needed("actions", "--do {}", list), limit("folders", "--folder {}", list),
  limit("names", "--names {}"), field("attempts", "--attempts {}", whole),
  ...folded(limit("users", "--user {}", list), limit("groups", "--group {}", list), limit("networks", "--networks {}"),
    field("min_bytes", "--min-size {}", bytes), field("max_bytes", "--max-size {}", bytes),
    field("hold", "--hold", { ...flag, otherwise: "--wait" }), limit("quarantine", "--quarantine {}"),
    limit("schedule", "--schedule {}"), field("parallel", "--parallel {}", whole), note)];
const whichEvents = [field("id", "{}", whole), field("rule", "--rule {}"), field("waiting", "--waiting", flag)];
const ofDirectory = [
  needed("kind", "--kind {}", { choices: ["ldap", "ad"] }), needed("servers", "--server {}", list),
  ...texts("base", "bind_dn"), field("bind_password", "--bind-password-stdin", secret),
  field("group_map", "--group-map {}", list), either("require_group", "require-group"),
  ...folded(
    field("ca_certificate", "--ca-file FILE", { ...lines, otherwise: "--ca-file ''" }), either("plain", "plain"),
    ...texts("bind_pattern", "filter", "name_attribute", "key_attribute", "group_base", "group_filter"),
    field("template", "--template {}", list), field("cache_seconds", "--cache {}s", whole),
    field("timeout_seconds", "--timeout {}s", whole), note)];
const grant = (kind) => operator("POST /folders/{folder}/grants", "folder grant {folder}", {
  fields: [needed(kind, `--${kind} {}`), needed("rights", "--rights {}", { offers: RIGHTS }), field("at", "--at {}"),
    field("inside", "--path {}", { sentAs: "path" }), field("subdirectory", "--subdirectory {}")] });
const revoke = (kind) => operator(`DELETE /folders/{folder}/grants?${kind}={name}&at={at}&path={path}`,
  `folder revoke {folder} --${kind} {name} --at {at} --path {path}`,
  { impact: `folder-revoke?name={folder}&${kind}={name}&at&path` });
const nested = (object) => (name, option, more) => field(name, option, { sentAs: `${object}.${name}`, ...more });
const [ofLocation, credential] = [nested("options"), nested("credentials")];
const LOCATIONS = {
  directory: [],
  s3: [
    ofLocation("endpoint", "--s3-endpoint {}"), ofLocation("region", "--s3-region {}"),
    credential("access_key", "--s3-credentials-file FILE", { required: true }),
    credential("secret_key", "", { ...secret, required: true }),
    ...folded(credential("session_token", "", secret), ofLocation("addressing", "--s3-addressing {}"),
      field("ca_certificate", "--s3-ca-file FILE", { ...lines, sentAs: "options.ca" }))],
  sftp: [
    ofLocation("host_key", "--sftp-host-key {}", { ...lines, required: true }),
    field("private_key", "--sftp-key-file FILE", { ...lines, sentAs: "credentials.key" }),
    credential("password", "--sftp-password-file FILE", secret),
    ...folded(credential("key_passphrase", "--sftp-key-passphrase-file FILE", secret),
      ofLocation("ssh_rsa", "--sftp-ssh-rsa", { ...flag, read: () => "yes" }))],
};
const ofTarget = [
  field("schedule", "--schedule {}", { emptied: "off" }),
  ...["last", "hourly", "daily", "weekly", "monthly"].map((it) => field(`keep_${it}`, `--keep-${it} {}`, whole)),
  ...folded(field("bandwidth", "--bandwidth {}", bytes), field("take_over", "--take-over", flag),
    field("append_only", "--append-only", { ...flag, otherwise: "" }))];
const targetActions = Object.entries(LOCATIONS).flatMap(([kind, fields]) => [
  [`${kind}TargetAdd`, admin("POST /backup-targets", "backup target add {name} {location}", { fields: [
    needed("name"), needed("location"), ...fields, needed("passphrase", "--passphrase-file FILE", secret),
    needed("passphrase_again", "", { ...secret, repeats: "passphrase" }), ...ofTarget] })],
  [`${kind}TargetMove`, admin("PATCH /backup-targets/{name}", "backup target set {name}", {
    fields: [needed("location", "--location {}"), ...fields] })]]);
const backupJob = { follow: followJob, result: ["outcome"] };
const fromTarget = (more) => field("backup_target", "--from {}", { sentAs: "from", ...more });
const pointInTime = [field("as_of", "--as-of {}", { type: "datetime-local" }), field("snapshot", "--snapshot {}")];
const recreate = (kind, command, ...fields) => admin("POST /recreate/start", command, {
  fields: [needed("name"), fromTarget({ required: true }), ...pointInTime, ...fields], body: { kind },
  trial: { kind, dry_run: true }, follow: followRecreation, result: ["outcome"] });

export const ACTIONS = {
  join: admin("POST /join-tokens", "token create", {
    fields: [needed("mode", "--mode {}", { choices: MODES }), ttl], result: ["token", "expires"] }),
  drain: operator("PATCH /members/{name}", "member drain {name}", { body: { mode: "draining" } }),
  undrain: operator("PATCH /members/{name}", "member undrain {name}", { body: { mode: "undrain" } }),
  mode: operator("PATCH /members/{name}", "member set-mode {name} {mode}", {
    fields: [needed("mode", "", { choices: MODES })], impact: "member-set-mode?name&mode" }),
  weight: operator("PATCH /members/{name}", "member set-weight {name} {weight}", {
    fields: [needed("weight", "", whole)] }),
  zone: operator("PATCH /members/{name}", "member set-zone {name} {zone}", {
    fields: [field("zone")], body: { zone: "" } }),
  lead: operator("POST /members/{name}/lead", "member transfer-leader {name}"),
  memberRemove: admin("DELETE /members/{name}", "member remove {name}", {
    fields: [field("at_once", "--force", flag)], confirm: "name", run: removeMember, leadsTo: "cluster",
    impact: "member-remove?name&force={at_once}" }),

  sessionEnd: manager("DELETE /sessions/{id}", "sessions kill {id}"),
  banAdd: operator("POST /bans", "ban add {network}", {
    fields: [needed("network"), ttl, field("reason", "--reason {}"), field("force", "--force", flag)],
    impact: "ban-add?network&force" }),
  banRemove: operator("DELETE /bans?network={network}", "ban remove {network}"),

  userAdd: manager("POST /users", "user add {name}", {
    fields: [needed("name"), field("keys", "--key FILE", { ...lines, read: keyTexts }), ...ofUser] }),
  userSet: manager("PATCH /users/{name}", "user set {name}", { fields: ofUser, edits: true }),
  userDisable: manager("PATCH /users/{name}", "user disable {name}", { body: { enabled: false },
    impact: "user-disable?name" }),
  userEnable: manager("PATCH /users/{name}", "user enable {name}", { body: { enabled: true } }),
  userRemove: manager("DELETE /users/{name}", "user remove {name}", { confirm: "name", leadsTo: "users",
    impact: "user-remove?name" }),
  keyAdd: manager("POST /users/{name}/keys", "user key add {name} FILE", {
    fields: [needed("key", "", lines), field("from", "--from {}"),
      field("expires", "--expires {}", { type: "datetime-local" })] }),
  keyRemove: manager("DELETE /users/{name}/keys?fingerprint={fingerprint}", "user key remove {name} {fingerprint}", {
    impact: "user-key-remove?name&fingerprint" }),
  totpEnable: manager("POST /users/{name}/totp", "user totp enable {name}", {
    fields: [field("secret", "--seed-file FILE", secret)], result: ["secret", "uri"] }),
  totpDisable: manager("DELETE /users/{name}/totp", "user totp disable {name}"),
  caAdd: operator("POST /user-cas", "user-ca add FILE", {
    fields: [needed("name", "--name {}"), needed("key", "", lines)] }),
  caRevoke: operator("POST /user-cas/{name}/revoked", "user-ca revoke {name}", {
    fields: [field("serial", "--serial {}", whole), field("key_id", "--key-id {}"),
      field("fingerprint", "--key {}", { sentAs: "key" }), field("lift", "--lift", flag)], confirm: "name" }),
  caRemove: operator("DELETE /user-cas/{name}", "user-ca remove {name}", { confirm: "name",
    impact: "user-ca-remove?name" }),

  groupAdd: operator("POST /groups", "group add {name}", { fields: [needed("name"), ...ofGroup] }),
  groupSet: operator("PATCH /groups/{name}", "group set {name}", { fields: ofGroup, edits: true }),
  groupRemove: operator("DELETE /groups/{name}", "group remove {name}", { confirm: "name", leadsTo: "groups",
    impact: "group-remove?name" }),
  groupJoin: operator("POST /groups/{name}/members", "group member add {name}", {
    fields: [needed("users", "{}", list)] }),
  groupLeave: operator("DELETE /groups/{name}/members?user={user}", "group member remove {name} {user}", {
    impact: "group-member-remove?name&user" }),
  folderAdd: operator("POST /folders", "folder add {name}", { fields: [needed("name"), ...ofFolder] }),
  folderSet: operator("PATCH /folders/{name}", "folder set {name}", { fields: ofFolder, edits: true }),
  folderRemove: operator("DELETE /folders/{name}?force={with_files}", "folder remove {name}", {
    fields: [field("with_files", "--force", { ...flag, inRoute: true })], confirm: "name", leadsTo: "folders",
    impact: "folder-remove?name&force={with_files}" }),
  groupGrant: grant("group"),
  userGrant: grant("user"),
  groupRevoke: revoke("group"),
  userRevoke: revoke("user"),
  ruleAdd: admin("POST /rules", "rule add {name}", { fields: [needed("name"), ...ofRule], body: { enabled: true } }),
  ruleSet: admin("PATCH /rules/{name}", "rule set {name}", {
    fields: [field("enabled", "--enabled", { ...flag, otherwise: "--disabled" }), ...ofRule], edits: true }),
  ruleRemove: admin("DELETE /rules/{name}", "rule remove {name}", { confirm: "name", leadsTo: "rules",
    impact: "rule-remove?name" }),
  inspectionRelease: admin("POST /inspections/release", "inspection release", { fields: [needed("id", "{}", whole)] }),
  inspectionDrop: admin("POST /inspections/drop", "inspection drop", { fields: [needed("id", "{}", whole)],
    impact: "inspection-drop?id" }),
  eventRetry: operator("POST /events/retry", "event retry", { fields: whichEvents }),
  eventDrop: admin("POST /events/drop", "event drop", { fields: whichEvents,
    impact: "event-drop?id&rule&waiting" }),
  directoryAdd: admin("POST /directories", "directory add {name}", { fields: [needed("name"), ...ofDirectory] }),
  directorySet: admin("PATCH /directories/{name}", "directory set {name}", { fields: ofDirectory, edits: true }),
  directoryTest: admin("POST /directories/{name}/test", "directory test {name}", {
    fields: [field("user", "--user {}"), password], result: ["outcome"],
    reword: (answer) => ({ outcome: T.tested(answer) }) }),
  directoryRemove: admin("DELETE /directories/{name}", "directory remove {name}", {
    confirm: "name", leadsTo: "directories", impact: "directory-remove?name" }),
  apply: operator("POST /apply", "apply", {
    fields: [needed("document", "-f FILE", { ...lines, read: documentOf }), field("prune", "--prune", flag),
      field("only_new", "", { ...flag, hasNoCommand: true }),
      ...folded(field("secrets", "", { ...secret, read: documentOf, hasNoCommand: true }))],
    trial: { dry_run: true }, confirm: "cluster", confirmIf: "prune",
    result: ["changes", "losses", "warnings", "skipped"] }),

  retentionDelete: admin("PATCH /retention", "retention set {path}", {
    fields: [needed("path"), needed("expire_s", "--delete-after {}", period)], body: { archive: "" },
    confirm: "cluster", impact: "retention-set?path&expire_s&archive=" }),
  retentionArchive: admin("PATCH /retention", "retention set {path}", {
    fields: [needed("path"), needed("expire_s", "--archive-after {}", period), needed("archive", "--to {}")],
    impact: "retention-set?path&expire_s&archive" }),
  retentionKeep: admin("PATCH /retention", "retention set {path}", {
    fields: [needed("path"), field("versions", "--versions {}", whole), field("trash_s", "--trash {}", period),
      field("max_kept_bytes", "--max-kept {}", { amount: "size" })],
    impact: "retention-set?path&versions&trash_s&max_kept_bytes" }),
  retentionLock: admin("PATCH /retention", "retention set {path}", {
    fields: [needed("path"), needed("write_once_s", "--write-once {}", period)], confirm: "cluster", ...byKeepers,
    impact: "retention-set?path&write_once_s" }),
  retentionRemove: admin("DELETE /retention?path={path}", "retention remove {path}", { confirm: "path", ...byKeepers,
    impact: "retention-remove?path" }),
  keepersSet: admin("PUT /retention/keepers", "retention keepers", {
    fields: [needed("keepers", "{}", { ...lines, read: linesOf })], ...byKeepers }),
  requestCancel: admin("DELETE /retention/requests/{id}", "retention cancel {id}"),
  holdAdd: admin("POST /holds", "hold add {name} {path}", {
    fields: [needed("name"), needed("path"), field("reason", "--reason {}")] }),
  holdRelease: admin("DELETE /holds/{name}", "hold release {name}", { confirm: "name", ...byKeepers,
    impact: "hold-release?name" }),
  fileRestore: operator("POST /file/restore", "file restore {path}", {
    fields: [needed("path"), field("version", "--version {}", whole), field("to", "--to {}"),
      field("overwrite", "--overwrite", flag)], impact: "file-restore?path&to&overwrite" }),
  restoreAsOf: operator("POST /file/restores", "file restore {path}", {
    fields: [needed("path"), field("all", "--all", flag), pointInTime[0], fromTarget(), pointInTime[1],
      ...folded(field("to", "--to {}"), field("overwrite", "--overwrite", flag),
        field("delete_newer", "--delete-newer", flag))],
    trial: {}, follow: followRestore, result: ["outcome", "steps"] }),

  ...Object.fromEntries(targetActions),
  targetSet: admin("PATCH /backup-targets/{name}", "backup target set {name}", { fields: ofTarget, edits: true }),
  targetRemove: admin("DELETE /backup-targets/{name}", "backup target remove {name}", {
    confirm: "name", leadsTo: "backups" }),
  backupRun: operator("POST /backup-targets/{name}/run", "backup run {name}", backupJob),
  backupVerify: operator("POST /backup-targets/{name}/verify", "backup verify {name}", {
    fields: [field("read_percent", "--read-data {}%", whole)], ...backupJob }),
  backupPrune: admin("POST /backup-targets/{name}/prune", "backup prune {name}", {
    fields: folded(field("forget", "--forget {}", list)), trial: { dry_run: true }, confirm: "name", ...backupJob,
    result: ["outcome", "removed"] }),
  backupCancel: admin("POST /backup-targets/{name}/cancel", "backup cancel {name}"),
  userRestore: recreate("user", "user restore {name}", field("enable", "--enable", flag)),
  folderRestore: recreate("folder", "file restore /:{name} --all"),
  resume: admin("POST /resume", "resume", {
    fields: [field("drop_events", "--drop-events", flag)], confirm: "cluster", result: ["outcome"],
    reword: ({ done }) => ({ outcome: done ? T.backups.resumed : T.needsSecond }),
    impact: "resume?drop_events=false&drop_events" }),
  restoreRetry: admin("POST /restore", "backup retry-restore", { fields: [fromTarget({ sentAs: "target" })] }),
  restoreAbandon: admin("DELETE /restore", "backup abandon-restore", { confirm: "cluster" }),

  scrub: operator("POST /scrub", "scrub --now", { fields: [field("member", "--member {}")] }),
  checkFiles: viewer("GET /check", "check sync", { run: checkFiles, result: ["outcome"] }),
  checkAudit: viewer("GET /audit/verify", "audit verify", { run: checkAudit, result: ["outcome"] }),
  auditKey: viewer("GET /audit/key", "audit key", { result: ["key"] }),
  auditKeyRenew: admin("POST /audit/key", "audit key --renew", { confirm: "cluster", result: ["key"] }),
  syslogSet: admin("PUT /audit/syslog", "audit syslog set {address}", {
    fields: [needed("address"), needed("receiver_ca", "--ca FILE", { ...lines, sentAs: "ca" }),
      field("identity", "--identity FILE", lines), needed("format", "--format {}", { choices: ["json", "cef"] }),
      field("after_index", "--after {}", { ...whole, sentAs: "after" })] }),
  syslogShow: viewer("GET /audit/syslog", "audit syslog show", {
    result: ["outcome"], reword: (answer) => ({ outcome: T.syslogState(answer) }) }),
  syslogRemove: admin("DELETE /audit/syslog", "audit syslog remove", { confirm: "cluster" }),
  doctor: operator("GET /doctor", "doctor", { run: doctor, result: ["outcome"] }),
  optionSet: admin("PUT /config/{key}", "config set {key} {value}", { fields: [field("value")], body: { value: "" },
    impact: "config-set?key&value" }),

  hostKeyAdd: admin("POST /hostkeys", "hostkey add {type}", {
    fields: [needed("type", "", { choices: ["ed25519", "ecdsa", "rsa"] })] }),
  hostKeyImport: admin("POST /hostkeys", "hostkey import FILE", {
    fields: [needed("private_key", "", lines)], confirm: "cluster" }),
  hostKeyRotate: admin("POST /hostkeys/rotation", "hostkey rotate", {
    fields: [field("overlap_s", "--overlap {}", { amount: "duration" })], confirm: "cluster",
    impact: "hostkey-rotate?overlap_s" }),
  hostKeyNow: admin("DELETE /hostkeys/rotation", "hostkey rotate --now", { confirm: "cluster",
    impact: "hostkey-rotate?now=true" }),
  hostKeyRemove: admin("DELETE /hostkeys?fingerprint={fingerprint}", "hostkey remove {fingerprint}", {
    confirm: "type", impact: "hostkey-remove?fingerprint" }),
  certRenew: operator("POST /certs", "cert renew"),
  certRevoke: admin("DELETE /certs/{fingerprint}", "cert revoke {fingerprint}", { confirm: "name",
    impact: "cert-revoke?which={fingerprint}" }),

  tokenAdd: admin("POST /admin-tokens", "admin-token create {name}", {
    fields: [needed("name"), role("--role {}")], result: ["token"] }),
  tokenRevoke: admin("DELETE /admin-tokens/{name}", "admin-token revoke {name}", { confirm: "name",
    impact: "admin-token-revoke?name" }),
  adminAdd: admin("POST /admins", "admin add {name}", { fields: [needed("name"), role("--role {}")] }),
  adminInvite: admin("POST /admins/{name}/invitation", "admin invite {name}", {
    fields: [ttl], result: ["link", "expires"] }),
  adminReset: admin("POST /admins/{name}/invitation", "admin reset {name}", {
    fields: [ttl], body: { reset: true }, result: ["link", "expires"], confirm: "name", impact: "admin-remove?name" }),
  adminRole: admin("PATCH /admins/{name}", "admin set-role {name} {role}", { fields: [role()] }),
  adminDisable: admin("PATCH /admins/{name}", "admin disable {name}", { body: { enabled: false } }),
  adminEnable: admin("PATCH /admins/{name}", "admin enable {name}", { body: { enabled: true } }),
  adminRemove: admin("DELETE /admins/{name}", "admin remove {name}", { confirm: "name",
    impact: "admin-remove?name" }),
  oidcSet: admin("PUT /oidc", "admin oidc set {issuer}", {
    fields: [needed("issuer"), needed("client_id", "--client-id {}"),
      field("client_secret", "--secret-file FILE", secret),
      needed("grants", "--grant {}", list), field("claim", "--claim {}"),
      field("scope", "--scope {}")] }),
  oidcRemove: admin("DELETE /oidc", "admin oidc remove", { confirm: "cluster" }),

  drill: admin(null, "drill all --yes"),
  recover: admin(null, "recover --data-dir /var/lib/raftmft --i-accept-data-loss {cluster}", { confirm: "cluster" }),
};

function keyTexts(text) {
  return text.length > 4096 ? linesOf(text) : [text];
}

function documentOf(text) {
  try {
    return JSON.parse(text.trim());
  } catch ({ message }) {
    throw new Error(T.noJson(message));
  }
}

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
      return one.otherwise ?? one.option.replace("{}", isNumber(one) ? "0" : one.emptied ?? "''");
    }
    if (!one.option?.includes("{}")) return one.option;
    return [valueOf(one, values[one.name])].flat().map((value) => one.option.replace("{}", () => quoted(value)));
  });
  const word = (_, key) => quoted(isFilled(values[key]) ? values[key] : action.body?.[key] ?? key.toUpperCase());
  return [action.command.replace(/{(\w+)}/g, word), ...options].filter(Boolean).join(" ");
}

/** Performs the action and returns the response. `tell` receives progress messages. */
export async function perform(action, values, before, tell, signal) {
  const [method, path] = action.route.replace(/{(\w+)}/g, (_, key) => encodeURIComponent(values[key])).split(" ");
  if (action.run) return action.run({ path, values, tell, signal });
  const body = { ...action.body };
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
  const answer = await ask(method, path, { body: Object.keys(body).length ? body : undefined }).then(action.reword);
  return action.follow ? action.follow(answer, { body, isTrial: !!action.isTrial, tell, signal }) : answer;
}

/** Returns the dry run of an action that has a `trial`. */
export const asTrial = (action) => ({ ...action, body: action.trial, isTrial: true });

/** Returns the values that the action's preview depends on, or null if it has none or a required field is empty. */
export function impactInput(action, values) {
  if (!action.impact || action.fields.some(({ name, required }) => required && !isFilled(values[name]))) return null;
  const parameters = action.impact.split("?")[1].split("&").map((parameter) => {
    const [key, text = `{${key}}`] = parameter.split("=");
    const name = text.match(/^{(\w+)}$/)?.[1];
    return { key, name, value: name ? values[name] : text };
  });
  const input = parameters.filter(({ name, value }) => !name || isFilled(value));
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
  if (typed === "" && isNumber(one)) return 0;
  if (one.amount) return ask("GET", "/panel/amount", { query: { kind: one.amount, text: typed } });
  if (one.type !== "number") return valueOf(one, typed);
  // Serial numbers have 64 bits. Rounding one would select another certificate, whereas a string is safely rejected.
  return Number.isSafeInteger(Number(typed)) ? Number(typed) : JSON.rawJSON?.(typed) ?? typed;
}
