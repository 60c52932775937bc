// Actions on retention policies and legal holds, and restores of single files.

import { T } from "../texts.js";
import { admin, field, fieldsOf, flag, needed, operator, picker, whole } from "./fields.js";

const byKeepers = { result: ["outcome"], reword: ({ done }) => ({ outcome: done ? T.inForce : T.needsSecond }) };
const place = needed("path", "", picker("places"));
const part = (name, more) =>
  ({ ...fieldsOf("retention").find((one) => one.name === name), required: true, ...more });

export const RETENTION = {
  retentionDelete: admin("PATCH /retention", "retention set {path}", {
    fields: [place, part("expire_s")], body: { archive: "" },
    confirm: "cluster", impact: "retention-set?path&expire_s&archive=" }),
  retentionArchive: admin("PATCH /retention", "retention set {path}", {
    fields: [place, part("expire_s", { option: "--archive-after {}" }), part("archive")],
    impact: "retention-set?path&expire_s&archive" }),
  retentionKeep: admin("PATCH /retention", "retention set {path}", {
    fields: [place, ...fieldsOf("retention", { without: ["expire_s", "archive", "write_once_s"] })],
    impact: "retention-set?path&versions&trash_s&max_kept_bytes" }),
  retentionLock: admin("PATCH /retention", "retention set {path}", {
    fields: [place, part("write_once_s")], confirm: "cluster", ...byKeepers,
    impact: "retention-set?path&write_once_s" }),
  retentionRemove: admin("DELETE /retention?path={path}", "retention remove {path}", { confirm: "path", ...byKeepers,
    impact: "retention-remove?path" }),
  auditRetention: admin("PUT /config/{key}", "config set {key} {delete_after}", {
    fields: [needed("delete_after", "", { sentAs: "value" })], confirm: "cluster", ...byKeepers,
    impact: "config-set?key&value={delete_after}" }),
  keepersSet: admin("PUT /retention/keepers", "retention keepers", {
    fields: [needed("keepers", "{}", picker("keepers", { multiple: true }))], ...byKeepers }),
  requestCancel: admin("DELETE /retention/requests/{id}", "retention cancel {id}"),
  holdAdd: admin("POST /holds", "hold add {name} {path}", {
    fields: [needed("name"), place, field("reason", "--reason {}")] }),
  holdRelease: admin("DELETE /holds/{name}", "hold release {name}", { confirm: "name", ...byKeepers,
    impact: "hold-release?name" }),
  versionDrop: admin("DELETE /versions/{version}", "file drop {version}", { impact: "file-drop?version" }),
  fileRestore: operator("POST /file/restore", "file restore {path}", {
    fields: [place, field("version", "--version {}", whole), field("to", "--to {}"),
      field("overwrite", "--overwrite", flag)], impact: "file-restore?path&to&overwrite" }),
};
