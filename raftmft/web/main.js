// The application frame: the signed-in administrator, the menu, the current page, and the warning about stale data.

import { MANAGER } from "./actions.js";
import { ask } from "./api.js";
import { HeaderStatus } from "./attention.js";
import { Dialog } from "./dialog.js";
import { ErrorBoundary } from "./shared/boundary.js";
import { time } from "./shared/format.js";
import { useLive } from "./live.js";
import { pageFor, PAGES, SECTIONS, sectionsOf, tabsOf } from "./menu.js";
import { RestoreNotices } from "./pages/backups.js";
import { Invitation, SignIn } from "./pages/signin.js";
import { html, Panel, render, useEffect, useLayoutEffect, useRef, useState } from "./preact.js";
import { SearchBox } from "./search/box.js";
import { T } from "./texts.js";
import { errorNotice, href, icon, Input, link, place, text, word } from "./widgets.js";
import { HeaderActions } from "./widgets/buttons.js";
import { renewTimeRange } from "./widgets/filter.js";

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
  return html`<${Frame} key="${me.role} ${me.name}" me=${me} page=${pageFor(me.role, page)} query=${query}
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
  const reload = () => {
    renewTimeRange();
    setVersion((last) => last + 1);
  };
  const isCutOff = verdict === "blind" || verdict === "no-quorum";

  useEffect(() => (isCutOff ? reload : undefined), [isCutOff]); // reload when service resumes
  useLayoutEffect(() => {
    document.title = `${T.pages[page]} · ${me.cluster} · raftmft`;
    if (document.activeElement?.matches(".sort")) return; // sorting returns to the first page of the same list
    heading.current.focus({ preventScroll: true });
    scrollTo(0, 0);
    openMenu(false);
    say("");
  }, [page, query.name, query.path, query.id, query.after, query.before, query.offset]);

  const signOut = () => ask("POST", "/panel/sign-out").then(onOut, (error) => say(error.message));
  const ended = () => {
    begin();
    reload();
  };
  const { above, component } = PAGES[page];
  const { section } = PAGES[above ?? page];
  const tabs = above ? [] : tabsOf(role, section);
  const title = above && (query.name ?? query.path?.split("/").at(-1));
  const entry = (name) => html`
    <li>
      <a href=${href(tabsOf(role, name)[0])} aria-current=${name === section ? "true" : null}
        onClick=${() => openMenu(false)}>${icon(SECTIONS[name])}${T.sections[name]}</a>
    </li>`;
  const tab = (name) => html`<a href=${href(name)} aria-current=${name === page ? "page" : null}>${T.pages[name]}</a>`;
  return html`
    <${Panel.Provider} value=${{ me, role, live, version, reload, begin, say }}>
      <header>
        <button class="skip" onClick=${() => heading.current.focus()}>${T.skip}</button>
        <img src="/static/shared/icon.svg" alt="raftmft" />
        <strong>${text(me.cluster)}</strong>
        <span role="status" id="verdict"><${HeaderStatus} live=${live} /></span>
        <${SearchBox} onOpen=${() => heading.current.focus({ preventScroll: true })} />
        <span class="person">${text(me.name)} (${word(role)})</span>
        <button onClick=${signOut}>${T.signOut}</button>
        <button class="menu" aria-expanded=${isMenuOpen} onClick=${() => openMenu(!isMenuOpen)}>${T.menu}</button>
      </header>
      <nav class=${isMenuOpen ? "sidebar open" : "sidebar"} aria-label=${T.mainMenu}>
        <ul>${sectionsOf(role).map(entry)}</ul>
        <${Input} name="theme" choices=${["system", "light", "dark"]} value=${localStorage.theme}
          onChange=${(event) => (document.documentElement.dataset.theme = localStorage.theme = event.target.value)} />
      </nav>
      <main class=${live.blindSince ? "blind" : ""}>
        ${tabs.length > 1 && html`<nav class="tabs" aria-label=${T.tabs}>${tabs.map(tab)}</nav>`}
        ${live.blindSince && html`<${Blind} live=${live} />`}
        ${live.status && html`<${RestoreNotices} status=${live.status} />`}
        <div class="page-head">
          <div>
            ${above && !query.path && html`<p class="breadcrumbs">${link(T.pages[above], above)} /</p>`}
            <h1 ref=${heading} tabindex="-1">
              <span>${T.pages[page]}</span>${title && [" ", text(title)]}
            </h1>
            ${T.about[page] && html`<p>${T.about[page]}</p>`}
          </div>
          <${HeaderActions} />
        </div>
        <p role="status" class=${said && "notice good"}>${said && text(said)}</p>
        <${ErrorBoundary} place=${query}><${component} query=${query} /><//>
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
render(html`<${ErrorBoundary}><${App} /><//>`, document.getElementById("panel"));
