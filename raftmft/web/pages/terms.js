// Limits and grants, shared by the pages for users, groups and folders.

import { MANAGER } from "../actions.js";
import { html, Panel, useContext } from "../preact.js";
import { size } from "../shared/format.js";
import { T } from "../texts.js";
import { buttons, emptyState, link, PagedTable, section, text, tonedBadge, when } from "../widgets.js";
import { period } from "./retention.js";

const TERMS = ["directory", "must_change_password", "expires", "max_files", "max_directories", "max_sessions",
  "max_upload_bytes", "upload_rate", "download_rate", "names", "networks", "hours", "protocols", "links",
  "link_protection", "totp_required", "totp_exempt", "trash_s", "self_service_off", "keeps_managers", "start_directory",
  "oidc_groups", "password_max_age_days", "password_age_exempt", "ftp_certificates", "ftp_accepted_certificates",
  "ftp_certificate_required", "ftp_allow_unclean_close", "ftp_raw_names", "ftp_session_reuse_exempt",
  "ftp_listed_only", "oidc_by_name", "note"];

export const quota = (bytes) => (bytes ? size(bytes) : T.none);

/** The usage of a user or folder as the quota counts it, and how much of that is in partial uploads. */
export const used = (bytes, { partial_bytes }) =>
  (partial_bytes ? T.withPartial(size(bytes), size(partial_bytes)) : size(bytes));

export function limit(key, value) {
  if (key.endsWith("_bytes")) return size(value);
  if (key.endsWith("_rate")) return T.aSecond(size(value));
  if (key === "trash_s") return value < 0 ? T.none : period(value);
  if (key === "link_protection") return T.linkProtections[value];
  return key === "expires" ? when(value) : value;
}

/** Returns the limits and settings that have a value, formatted for `facts`. */
export const termsOf = (one) =>
  Object.fromEntries(TERMS.filter((key) => one[key]).map((key) => [key, limit(key, one[key])]));

export const groupLinks = (names) =>
  (names.length ? names.map((name, at) => [at > 0 && ", ", link(name, "group", { name })]) : T.none);

const FolderLink = ({ name }) => (useContext(Panel).role === MANAGER ? text(name) : link(name, "folder", { name }));
export const folderLink = (name) => html`<${FolderLink} name=${name} />`;

/** Each row has the `folder` and the grantee's `kind` and `name`. `first` has the leading columns. */
export const grantsTable = (rows, first) => html`
  <${PagedTable} by="grant" label=${T.labels.grants} rows=${rows} empty=${emptyState(...T.empty.grants)}
    select=${{ key: T.grant, actions: ({ kind }) => [`${kind}Revoke`] }}
    primary=${Object.keys(first)} columns=${{
    ...first,
    at: null,
    ...(rows.some(({ subdirectory }) => subdirectory) && { subdirectory: (name) => name ?? "" }),
    inside: (_, { path }) => path,
    rights: (rights) => rights.replaceAll(",", ", "),
    ...(rows.some(({ sees_others }) => sees_others) && {
      sees_others: (isConfirmed) => (isConfirmed ? tonedBadge("warn", T.seesOthers) : "") }),
    actions: (_, grant) => buttons([`${grant.kind}Revoke`], grant, T.grant(grant)),
  }} />`;

export const Grants = ({ kind, holder: { name, grants } }) => html`
  ${section(T.labels.grants, buttons([`${kind}Access`], { [kind]: name }, name))}
  ${grantsTable(grants.map((grant) => ({ ...grant, kind, name })), { folder: folderLink })}`;
