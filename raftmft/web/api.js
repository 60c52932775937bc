// Requests to the node, and hooks that load data for pages.

import { afterClick } from "./clicks.js";
import { Panel, useContext, useEffect, useState } from "./preact.js";
import { T } from "./texts.js";

const READ_LIMIT_MS = 15_000;

/** Returns a query string such as "?a=1&b=2", omitting empty values. */
export function queryText(query = {}) {
  const given = Object.entries(query).filter(([, value]) => (value ?? "") !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/** Returns the response of the admin API or of a route below /panel/. Throws an Error with a one-line message. */
export async function ask(method, path, { query, body, signal } = {}) {
  let response, value;
  try {
    response = await fetch((path.startsWith("/panel/") ? "" : "/api/v1") + path + queryText(query), {
      method,
      headers: { "content-type": "application/json", "x-raftmft-panel": "1" },
      body: body && JSON.stringify(body),
      signal: signal ?? (method === "GET" ? AbortSignal.timeout(READ_LIMIT_MS) : null),
    });
    value = await response.json();
  } catch {
    throw new Error(method === "GET" ? T.noAnswer : T.outcomeUnknown);
  }
  if (response.status === 401) dispatchEvent(new Event("signedout"));
  if (!response.ok) throw Object.assign(new Error(value.error), { status: response.status });
  return value;
}

/**
 * Returns `{value, error, time}` for `load(tell, signal)`, which can report intermediate values by calling `tell`.
 * A result that was loaded for a different key is never returned.
 */
export function useLoaded(key, load) {
  const { version } = useContext(Panel);
  const [state, setState] = useState({});
  useEffect(() => {
    const end = new AbortController();
    const set = (news) => afterClick(() => end.signal.aborted || setState({ key, time: Date.now(), ...news }));
    const tell = (value) => set({ value });
    load(tell, end.signal).then(tell, (error) => set({ error: error.message }));
    return () => end.abort();
  }, [key, version]);
  return state.key === key ? state : {};
}

export const useAnswer = (path, query) => useLoaded(path + queryText(query), () => ask("GET", path, { query }));
