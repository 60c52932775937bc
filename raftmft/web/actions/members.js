// Actions on members and on the cluster as a whole.

import { checkFiles, doctor, removeMember } from "../jobs.js";
import { admin, field, flag, needed, operator, picker, ttl, viewer, whole } from "./fields.js";

const MODES = ["active", "standby", "witness"];

/** As in core/branding/logo.py. */
const MAX_LOGO_BYTES = 256 << 10;

const ONE_MEMBER = field("member", "--member {}", picker("members"));

export const MEMBERS = {
  join: admin("POST /join-tokens", "token create", {
    fields: [needed("mode", "--mode {}", { choices: MODES }), ttl], result: ["token", "expires"] }),
  drain: operator("PATCH /members/{name}", "member drain {name}", { body: { mode: "draining" }, warns: true }),
  undrain: operator("PATCH /members/{name}", "member undrain {name}", { body: { mode: "undrain" }, warns: true }),
  mode: operator("PATCH /members/{name}", "member set-mode {name} {mode}", {
    fields: [needed("mode", "", { choices: MODES })], impact: "member-set-mode?name&mode" }),
  weight: operator("PATCH /members/{name}", "member set-weight {name} {weight}", {
    fields: [needed("weight", "", whole)], warns: true }),
  zone: operator("PATCH /members/{name}", "member set-zone {name} {zone}", {
    fields: [field("zone")], body: { zone: "" }, warns: true }),
  lead: operator("POST /members/{name}/lead", "member transfer-leader {name}"),
  memberRemove: admin("DELETE /members/{name}", "member remove {name}", {
    fields: [field("at_once", "--force", flag)], confirm: "name", run: removeMember, leadsTo: "cluster",
    impact: "member-remove?name&force={at_once}" }),

  gcAudit: operator("POST /gc/audit", "gc audit", { fields: [ONE_MEMBER] }),
  gcCancel: operator("POST /gc/cancel", "gc cancel", { fields: [ONE_MEMBER] }),
  gcRebuild: operator("POST /gc/rebuild", "gc rebuild", { fields: [ONE_MEMBER] }),
  scrub: operator("POST /scrub", "scrub --now", { fields: [ONE_MEMBER] }),
  checkFiles: viewer("GET /check", "check sync", { run: checkFiles, result: ["outcome"] }),
  doctor: operator("GET /doctor", "doctor", { run: doctor, result: ["outcome"] }),
  optionSet: admin("PUT /config/{key}", "config set {key} {value}", {
    fields: [field("value", "", { type: "option" })], body: { value: "" }, impact: "config-set?key&value" }),
  logoSet: admin("PUT /logo", "logo set FILE", {
    fields: [needed("logo_file", "", {
      type: "upload", most: MAX_LOGO_BYTES, sentAs: "image", read: (file) => JSON.parse(file).data })] }),
  logoRemove: admin("DELETE /logo", "logo remove"),
  drill: admin(null, "drill all --yes"),
  recover: admin(null, "recover --data-dir /var/lib/raftmft --i-accept-data-loss {cluster}", { confirm: "cluster" }),
};
