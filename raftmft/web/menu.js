// The pages of the panel, their places in the menu, and the roles that can open them.

import { MANAGER, mayDo } from "./actions.js";
import { FEATURES } from "./features/pages.js";
import { Options } from "./options/page.js";
import { Overview } from "./overview/page.js";
import { Admins, Tokens } from "./pages/access.js";
import { Audit } from "./pages/audit.js";
import { Backups, BackupTarget } from "./pages/backups.js";
import { Cluster, Member } from "./pages/cluster.js";
import { Directories, Directory } from "./pages/directories.js";
import { Event, Events } from "./pages/events.js";
import { File, Files } from "./pages/files.js";
import { Held, PendingFile } from "./pages/held.js";
import { Link, Links } from "./pages/links.js";
import { Rule, Rules } from "./pages/rules.js";
import { Refusals } from "./pages/login-check.js";
import { Onboard } from "./pages/onboard.js";
import { Reports } from "./pages/reports.js";
import { Retention } from "./pages/retention.js";
import { Bans, Sessions } from "./pages/sessions.js";
import { Certificates, ClientCas, Documents, HostKeys } from "./pages/settings.js";
import { Folder, Folders, Group, Groups } from "./pages/sharing.js";
import { Sheet } from "./pages/sheet.js";
import { Health, Uploads } from "./pages/storage.js";
import { Transfer, Transfers } from "./pages/transfers.js";
import { Authorities, User, Users } from "./pages/users.js";
import { RuleEditor } from "./rule-editor/editor.js";

/** The entries of the menu, with their icons. T.sections has the labels. */
export const SECTIONS = {
  overview: "chart", activity: "transfers", accounts: "user", logins: "pulse", storage: "dir", automation: "bolt",
  recovery: "history", keys: "key", audit: "log", cluster: "servers", settings: "sliders",
};

/**
 * T.pages has the title of each page, and T.about its description.
 *
 *   section   the menu entry of which the page is a tab. An entry opens its first tab
 *   after     in a feature's PAGES, the tab that it follows. Default: the last one
 *   above     instead of `section`, the list that leads to the page. The header adds `query.name` to the title
 *   role      the lowest role that can use it. Default: viewer
 *   managers  whether managers can use it too
 */
const COMMON_PAGES = {
  overview: { component: Overview, section: "overview", managers: true },

  transfers: { component: Transfers, section: "activity", managers: true },
  transfer: { component: Transfer, above: "transfers", managers: true },
  uploads: { component: Uploads, section: "activity" },
  reports: { component: Reports, section: "activity", managers: true },

  users: { component: Users, section: "accounts", managers: true },
  user: { component: User, above: "users", managers: true },
  sheet: { component: Sheet, above: "users", managers: true },
  onboard: { component: Onboard, section: "accounts", role: "operator", managers: true },
  groups: { component: Groups, section: "accounts", managers: true },
  group: { component: Group, above: "groups", managers: true },
  directories: { component: Directories, section: "accounts", role: "admin" },
  directory: { component: Directory, above: "directories" },

  refusals: { component: Refusals, section: "logins", managers: true },
  sessions: { component: Sessions, section: "logins", managers: true },
  bans: { component: Bans, section: "logins" },
  authorities: { component: Authorities, section: "logins" },

  files: { component: Files, section: "storage" },
  file: { component: File, above: "files" },
  folders: { component: Folders, section: "storage" },
  folder: { component: Folder, above: "folders" },
  links: { component: Links, section: "storage", managers: true },
  link: { component: Link, above: "links", managers: true },

  rules: { component: Rules, section: "automation", role: "operator" },
  rule: { component: Rule, above: "rules" },
  "rule-editor": { component: RuleEditor, above: "rules" },
  events: { component: Events, section: "automation" },
  event: { component: Event, above: "events" },
  held: { component: Held, section: "automation" },
  "pending-file": { component: PendingFile, above: "held" },

  backups: { component: Backups, section: "recovery" },
  target: { component: BackupTarget, above: "backups" },
  retention: { component: Retention, section: "recovery" },

  hostkeys: { component: HostKeys, section: "keys" },
  certificates: { component: Certificates, section: "keys" },

  audit: { component: Audit, section: "audit" },

  cluster: { component: Cluster, section: "cluster" },
  member: { component: Member, above: "cluster" },
  health: { component: Health, section: "cluster" },

  options: { component: Options, section: "settings" },
  "client-cas": { component: ClientCas, above: "options" },
  admins: { component: Admins, section: "settings", role: "admin" },
  tokens: { component: Tokens, section: "settings", role: "admin" },
  documents: { component: Documents, section: "settings", role: "operator" },
};

function withFeatures(pages) {
  const all = Object.entries(pages);
  for (const [name, page] of FEATURES.flatMap((feature) => Object.entries(feature.PAGES))) {
    const previous = all.findIndex(([other]) => other === page.after);
    all.splice(previous < 0 ? all.length : previous + 1, 0, [name, page]);
  }
  return Object.fromEntries(all);
}

export const PAGES = withFeatures(COMMON_PAGES);

export const maySee = (role, name) => (role === MANAGER ? !!PAGES[name].managers : mayDo(role, PAGES[name].role));

/** Returns the names of a menu entry's pages that the role can use. */
export const tabsOf = (role, section) =>
  Object.keys(PAGES).filter((name) => PAGES[name].section === section && maySee(role, name));

/** Returns the role's menu entries. The first one has the front page. */
export const sectionsOf = (role) => Object.keys(SECTIONS).filter((section) => tabsOf(role, section).length);

/** Returns the page that a URL shows. A page that needs a higher role still opens, because its error names the role. */
export function pageFor(role, name) {
  const isKnown = Object.hasOwn(PAGES, name) && (role !== MANAGER || maySee(role, name));
  return isKnown ? name : tabsOf(role, sectionsOf(role)[0])[0];
}
