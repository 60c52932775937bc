// The application frame: the signed-in administrator, the menu, the current page, and the warning about stale data.

import { MANAGER, mayDo } from "./actions.js";
import { ask } from "./api.js";
import { Dialog } from "./dialog.js";
import { time } from "./format.js";
import { useLive } from "./live.js";
import { Admins, Tokens } from "./pages/access.js";
import { Audit } from "./pages/audit.js";
import { Backups, BackupTarget, RestoreNotices } from "./pages/backups.js";
import { Cluster, Member } from "./pages/cluster.js";
import { Directories, Directory } from "./pages/directories.js";
import { Events } from "./pages/events.js";
import { File, Files, Health, Uploads } from "./pages/files.js";
import { Held } from "./pages/held.js";
import { Rule, Rules } from "./pages/rules.js";
import { Retention } from "./pages/retention.js";
import { Bans, Sessions } from "./pages/sessions.js";
import { Certificates, Documents, HostKeys, Options } from "./pages/settings.js";
import { Folder, Folders, Group, Groups } from "./pages/sharing.js";
import { Invitation, SignIn } from "./pages/signin.js";
import { Authorities, User, Users } from "./pages/users.js";
import { html, Panel, render, useEffect, useLayoutEffect, useRef, useState } from "./preact.js";
import { T } from "./texts.js";
import { badge, errorNotice, href, Input, place, text, word } from "./widgets.js";

const MENU = [
  { cluster: Cluster, sessions: Sessions, audit: Audit },
  { users: Users, groups: Groups, directories: Directories, authorities: Authorities, bans: Bans },
  { folders: Folders, files: Files, uploads: Uploads, health: Health, retention: Retention },
  { rules: Rules, events: Events, held: Held },
  { options: Options, documents: Documents, hostkeys: HostKeys, certificates: Certificates },
  { admins: Admins, tokens: Tokens, backups: Backups },
];
const PAGES = Object.assign(
  { rule: Rule, target: BackupTarget },
  { member: Member, user: User, group: Group, folder: Folder, directory: Directory, file: File }, ...MENU);
const ABOVE = {
  rule: "rules", target: "backups",
  member: "cluster", user: "users", group: "groups", folder: "folders", directory: "directories", file: "files" };
const NEEDS = { rules: "operator", admins: "admin", tokens: "admin", directories: "admin", documents: "operator" };
const OF_MANAGERS = ["users", "user", "groups", "group", "sessions"];

function App() {
  const [{ page, query }, setPlace] = useState(place);
  const [me, setMe] = useState();
  const look = () => ask("GET", "/panel/me").then(setMe, (error) => setMe({ error: error.message }));
  useLayoutEffect(() => {
    addEventListener("hashchange", () => setPlace(place()));
    addEventListener("signedout", () => setMe((was) => ({ ...was, name: null, ended: was.ended || !!was.name })));
    addEventListener("rolechanged", look);
    look();
  }, []);
  if (!me) return null;
  if (me.error) return html`<main class="sign-in"><h1>raftmft</h1>${errorNotice(me.error)}</main>`;
  if (page === "invitation") {
    return html`<${Invitation} key=${query.token} me=${me} token=${query.token} onIn=${look} />`;
  }
  if (!me.name) return html`<${SignIn} me=${me} refused=${query.refused} onIn=${look} />`;
  const [known, home] = me.role === MANAGER ? [OF_MANAGERS, "users"] : [Object.keys(PAGES), "cluster"];
  return html`<${Frame} key="${me.role} ${me.name}" me=${me} page=${known.includes(page) ? page : home} query=${query}
    onOut=${look} />`;
}

function Frame({ me, page, query, onOut }) {
  const live = useLive(me.role === MANAGER);
  const [version, setVersion] = useState(0);
  const [action, begin] = useState();
  const [said, say] = useState("");
  const [isMenuOpen, openMenu] = useState(false);
  const heading = useRef();
  const role = live.role ?? me.role;
  const verdict = live.blindSince ? "blind" : live.status?.verdict;
  const reload = () => setVersion((last) => last + 1);
  const isCutOff = verdict === "blind" || verdict === "no-quorum";

  useEffect(() => (isCutOff ? reload : undefined), [isCutOff]); // reload when service resumes
  useLayoutEffect(() => {
    document.title = `${T.pages[page]} · ${me.cluster} · raftmft`;
    heading.current.focus();
    openMenu(false);
    say("");
  }, [page, query.name, query.path, query.after, query.before]);

  const signOut = () => ask("POST", "/panel/sign-out").then(onOut, (error) => say(error.message));
  const ended = () => {
    begin();
    reload();
  };
  const maySee = (name) => (role === MANAGER ? OF_MANAGERS.includes(name) : mayDo(role, NEEDS[name]));
  const menu = MENU.map((group) => Object.keys(group).filter(maySee)).filter((names) => names.length);
  const item = (name) => html`
    <li><a href=${href(name)} aria-current=${name === (ABOVE[page] ?? page) ? "page" : null}>${T.pages[name]}</a></li>`;
  return html`
    <${Panel.Provider} value=${{ me, role, live, version, reload, begin }}>
      <header>
        <button class="skip" onClick=${() => heading.current.focus()}>${T.skip}</button>
        <img src="/static/icon.svg" alt="raftmft" />
        <strong>${text(me.cluster)}</strong>
        <span role="status" id="verdict">${verdict && badge(verdict)}</span>
        <span class="person">${text(me.name)} (${word(role)})</span>
        <button onClick=${signOut}>${T.signOut}</button>
        <button class="menu" aria-expanded=${isMenuOpen} onClick=${() => openMenu(!isMenuOpen)}>${T.menu}</button>
      </header>
      <nav class=${isMenuOpen ? "open" : ""}>
        ${menu.map((names) => html`<ul>${names.map(item)}</ul>`)}
        <${Input} name="theme" choices=${["system", "light", "dark"]} value=${localStorage.theme}
          onChange=${(event) => (document.documentElement.dataset.theme = localStorage.theme = event.target.value)} />
      </nav>
      <main class=${live.blindSince ? "blind" : ""}>
        ${live.blindSince && html`<${Blind} live=${live} />`}
        ${live.status && html`<${RestoreNotices} status=${live.status} />`}
        <h1 ref=${heading} tabindex="-1">${T.pages[page]}</h1>
        <p role="status" class=${said && "notice good"}>${said && text(said)}</p>
        <${PAGES[page]} query=${query} />
      </main>
      ${action && html`<${Dialog} ...${action} subject=${{ cluster: me.cluster, here: live.here, ...action.subject }}
        onDone=${say} onClose=${ended} />`}
    <//>`;
}

function Blind({ live }) {
  const others = Object.entries(live.members ?? {}).filter(([name, { panel }]) =>
    name !== live.here && panel && panel !== location.origin);
  return html`
    <div role="alert" class="notice bad">
      <p>${T.blind(time(live.blindSince))}</p>
      <p class="buttons">
        ${others.map(([name, { panel }]) => html`
          <a class="button" href="${panel}/${location.hash}">${T.goOn(name)}</a>`)}
      </p>
    </div>`;
}

document.documentElement.lang = T.language;
document.documentElement.dataset.theme = localStorage.theme ?? "system";
render(html`<${App} />`, document.getElementById("panel"));
