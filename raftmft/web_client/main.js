// The entry point: shows a link's page, the sign-in page, or the page that the address names after "#/".

import { AccountPage } from "./account/page.js";
import { PasswordPage } from "./account/password-links.js";
import { usePasswordRoute } from "./account/password-route.js";
import { SignIn } from "./account/signin.js";
import { api, useEvent } from "./api.js";
import { FormDialog } from "./dialog.js";
import { useAttempt } from "./fields.js";
import { folderHref } from "./files/list.js";
import { FilesPage } from "./files/page.js";
import { StoragePage } from "./files/storage.js";
import { TrashPage } from "./files/trash.js";
import { LinksPage } from "./links/page.js";
import { SendPage } from "./links/send.js";
import { VisitorPage } from "./links/visitor.js";
import { encodedPath } from "./paths.js";
import { ErrorBoundary } from "./shared/boundary.js";
import { html, render, useEffect, useRef, useState } from "./shared/preact.js";
import { Card, Frame } from "./site.js";
import { UploadNotice, UploadPanel } from "./uploads/panel.js";
import { uploads } from "./uploads/queue.js";
import { errorNotice, icon, text, Toast } from "./widgets.js";

/** A page gets `me` (from /api/me), `onChanged` (loads `me` again), and `rest` (the address after its name). */
const PAGES = {
  files: { label: "Files", icon: "dir", Page: FilesPage, setsTitle: true },
  send: { label: "Send", icon: "send", Page: SendPage, isOffered: (me) => me.links?.length > 0 },
  links: { label: "Links", icon: "share", Page: LinksPage, isOffered: (me) => me.links?.length > 0 },
  trash: { label: "Trash", icon: "trash", Page: TrashPage, isOffered: (me) => me.has_trash },
  storage: { label: "Storage", icon: "storage", Page: StoragePage },
  account: { label: "Account", icon: "user", Page: AccountPage },
};

/** Held uploads continue only when the server has said who is signed in. */
const REFRESH_AGAIN_MS = 3000;

/** All tabs share one cookie, so each tab tells the others who is signed in. */
const otherTabs = new BroadcastChannel("user");

function useRoute() {
  const [hash, setHash] = useState(location.hash);
  useEvent("hashchange", () => setHash(location.hash));
  const [, name, rest] = hash.match(/^#\/(\w+)(.*)$/) ?? [];
  return Object.hasOwn(PAGES, name) ? { name, rest } : { name: "files", rest: "" };
}

function openStartDirectory({ start_directory = "/" }) {
  if (!location.hash && start_directory !== "/") location.replace(folderHref(encodedPath(start_directory)));
}

function SignedIn({ me, onChanged, signOut }) {
  const { name, rest } = useRoute();
  const { label, Page, setsTitle } = PAGES[name];
  const { error, attempt } = useAttempt();
  const [isAsking, setAsking] = useState(false);
  useEffect(() => {
    scrollTo(0, 0);
    document.querySelector("h1")?.focus();
  }, [name, rest]);
  const bar = html`
    <nav aria-label="Main">
      ${Object.entries(PAGES).filter(([, page]) => page.isOffered?.(me) ?? true).map(([key, page]) => html`
        <a href="#/${key}" aria-current=${key === name ? "page" : null}>${icon(page.icon)}${page.label}</a>`)}
    </nav>
    <div class="who">
      ${text(me.display_name || me.user)}
      <button onClick=${attempt(() => (uploads.isUnfinished() ? setAsking(true) : signOut()))}>Sign out</button>
    </div>`;
  return html`
    <${Frame} title=${!setsTitle && label} bar=${bar}>
      ${errorNotice(error)}
      <${ErrorBoundary} place=${name + rest}><${Page} me=${me} rest=${rest} onChanged=${onChanged} /><//>
    <//>
    ${isAsking && html`
      <${FormDialog} title="Sign out?" submit="Cancel uploads and sign out" danger onSubmit=${signOut}
        onClose=${() => setAsking(false)}>
        <p>Some files have not been uploaded yet.</p>
      <//>`}`;
}

function Client() {
  const [{ me, error, hasEnded }, setState] = useState({});
  const latest = useRef(0);
  const passwordRoute = usePasswordRoute();

  async function refresh() {
    const request = ++latest.current;
    const answer = await api("GET", "/api/me").then((me) => ({ me }), (error) => ({ error }));
    if (request !== latest.current) return;
    if (answer.me) {
      uploads.setUser(answer.me.user);
      otherTabs.postMessage(answer.me.user);
      openStartDirectory(answer.me);
      setState(answer);
    } else if (answer.error.status === 401) {
      uploads.hold();
      setState((last) => ({ me: null, hasEnded: Boolean(last.me || last.hasEnded) }));
    } else {
      setState((last) => (last.me === undefined ? answer : last));
      if (uploads.isHeld()) setTimeout(() => request === latest.current && refresh(), REFRESH_AGAIN_MS);
    }
  }

  async function signOut() {
    await uploads.cancelAll();
    await api("POST", "/api/sign-out").catch((error) => error.status === 401 || Promise.reject(error));
    uploads.setUser(null);
    otherTabs.postMessage(null);
    history.replaceState(null, "", "/");
    setState({ me: null });
  }

  useEffect(() => void refresh(), []);
  useEvent("unauthorized", () => me && refresh());
  otherTabs.onmessage = ({ data: user }) => {
    if (user === (me?.user ?? null)) return;
    uploads.hold(); // the next file must not arrive in another user's folder
    refresh();
  };

  if (passwordRoute) {
    return html`<${PasswordPage} route=${passwordRoute} me=${me} onSignedIn=${refresh} signOut=${signOut} />`;
  }
  if (me) {
    return html`<${SignedIn} key=${me.user} me=${me} onChanged=${refresh} signOut=${signOut} /><${UploadPanel} />`;
  }
  if (error) {
    return html`
      <${Card} title="Not available">${errorNotice(error)}<button onClick=${refresh}>Try again</button><//>`;
  }
  if (me === undefined) return null;
  return html`
    ${hasEnded && html`
      <aside class="ended" aria-label="Notice"><p role="status" class="notice">
        You have been signed out. ${uploads.isUnfinished() && "Your uploads will continue when you sign in again."}
      </p></aside>`}
    <${SignIn} onSignedIn=${refresh} />`;
}

const link = location.pathname.match(/^\/s\/[\w-]+/)?.[0];
const page = link ? html`<${VisitorPage} base=${link} /><${UploadPanel} />` : html`<${Client} />`;
render(html`<${UploadNotice} /><${ErrorBoundary}>${page}<//><${Toast} />`, document.getElementById("client"));
