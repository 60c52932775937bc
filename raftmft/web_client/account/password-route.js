// The addresses of the pages that work whoever is signed in: #/forgot-password, #/invitation/TOKEN and #/reset/TOKEN.

import { useEvent } from "../api.js";
import { useState } from "../shared/preact.js";

/** Moves a token from the address bar and the list of visited pages into the tab's state, which survives a reload. */
function current() {
  const [, name, token] = location.hash.match(/^#\/(forgot-password|invitation|reset)(?:\/(\w*).*)?$/) ?? [];
  if (token) history.replaceState({ token }, "", `/#/${name}`);
  return name && { name, token: history.state?.token ?? "" };
}

/** Returns `{name, token}` while the address is that of such a page. */
export function usePasswordRoute() {
  const [route, setRoute] = useState(current);
  useEvent("hashchange", () => setRoute(current()));
  return route;
}
