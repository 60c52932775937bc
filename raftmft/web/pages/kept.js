// The lists of deleted files and previous versions, from which files are restored.

import { useAnswer } from "../api.js";
import { html } from "../preact.js";
import { quoted, size } from "../shared/format.js";
import { T } from "../texts.js";
import { badge, buttons, emptyState, href, link, List, text, when } from "../widgets.js";

const SORTS = { path: "path", version: "version", size: "size", deleted: "since", kept_since: "since" };
const recallOf = ({ removed_by: by, reason }) =>
  by && html`<small class="recalled">${text(T.recalls.hidden(by, reason))}</small>`;
const actionsOf = (row) => ["fileRestore", row.removed_by === null && "versionHide", "versionErase"];

const useTree = (path) => useAnswer("/trash", { path, limit: 1 });

/** Says whether the path's tree keeps anything (`term`), and offers to change its policy if not. */
function NothingKept({ path, term, texts }) {
  const tree = `/${path.split("/").find(Boolean)}`;
  const { value, time } = useTree(path);
  if (!time) return html`<p aria-busy="true">${T.loading}</p>`;
  const isOff = value && !value.tree.removed && !value.tree[term];
  return isOff ? emptyState(...texts.off, buttons(["retentionKeep"], { path: tree }, tree)) : emptyState(...texts.on);
}

const stateOf = ({ replaced, cause }) => (replaced ? "replaced" : cause === "superseded" ? cause : "deleted");
const namesake = (path) =>
  html`<p class="notice">${T.files.namesake} ${link(path, "files", { path, view: "trash" })}</p>`;

/** The deleted files at and below `path`, the last one first. Those of a removed tree need a destination. */
export function Trash({ path, contains, after }) {
  const { removed, namesakes = [] } = useTree(path).value?.tree ?? {};
  const subject = ({ path, version }) => ({ path, version });
  return html`
    ${removed && html`<p class="notice">${T.files.removedTree}</p>${buttons(["subtreeErase"], { path }, path)}`}
    ${namesakes.map(namesake)}
    <${List} path="/trash" of="trash" query=${{ path, contains, after }} pagedBy="version" sorts=${SORTS}
      order="-deleted" label=${T.labels.trash_s} words="file trash ${quoted(path)}"
      open=${removed ? null : ({ path }) => href("file", { path, view: "versions" })}
      empty=${html`<${NothingKept} path=${path} term="trash_s" texts=${T.empty.trash} />`}
      select=${{ key: ({ version }) => version, about: ({ path }) => path, actions: ["fileRestore"], subject,
        fields: removed ? ["to", "overwrite"] : ["overwrite"] }}
      columns=${{
        path: null,
        state: (_, row) => [badge(stateOf(row)), recallOf(row)],
        deleted: (_, { since }) => when(since),
        kept_until: (_, row) => [when(row.until), row.kept_because && html`<small> (${row.kept_because})</small>`],
        size,
        actions: (_, row) => buttons(removed ? ["fileRestore", "versionErase"] : actionsOf(row), subject(row), row.path),
      }} />`;
}

/** Several versions cannot all have the file's name, so a selection is restored as copies such as report.v12.csv. */
const copyOf = (path, version) => path.replace(/(?<=[^/])(\.[^./]*)?$/, `.v${version}$1`);

/** The retained versions of the file at `path`, including those from before it was renamed or deleted. */
export const Versions = ({ path }) => html`
  <${List} path="/versions" of="versions" query=${{ path }} pagedBy="version" sorts=${SORTS} order="-kept_since"
    label=${T.labels.versions} words="file versions ${quoted(path)}" primary=${["kept_since", "state"]}
    empty=${html`<${NothingKept} path=${path} term="versions" texts=${T.empty.versions} />`}
    select=${{ key: ({ version }) => version, actions: ["fileRestore"],
      about: ({ version }) => T.files.asCopy(version, copyOf(path, version)),
      subject: ({ version }) => ({ path, version, to: copyOf(path, version) }) }}
    columns=${{
      kept_since: (_, { since }) => when(since),
      state: (state, row) => [badge(state === "trash" ? "deleted" : "replaced"), recallOf(row)],
      version: String,
      path: null,
      size,
      actions: (_, { version, replaced, ...row }) =>
        buttons(actionsOf(row), { path, version, overwrite: replaced }, T.files.version(version)),
    }} />`;
