// Requests to the server, and a hook that loads data for a page.

import { messageOf } from "./messages.js";
import { useEffect, useState } from "./shared/preact.js";

const READ_LIMIT_MS = 30_000;
const NO_ANSWER = "The server cannot be reached. Check your connection, and try again.";
const OUTCOME_UNKNOWN = "The connection was lost. Check whether the change was made before you try again.";

/** Every request has this header. Another site cannot set it, which protects against request forgery. */
export const CLIENT_HEADER = { "X-Raftmft-Client": "1" };

function parsed(body) {
  try {
    return JSON.parse(body);
  } catch {
    return null;
  }
}

/** Returns an Error for a failed response, with `status`, `code`, and `details` (the JSON of the response). */
export function errorOf(status, body) {
  const details = parsed(body) ?? {};
  return Object.assign(new Error(messageOf(status, details)), { status, code: details.code, details });
}

/**
 * Sends `body` as JSON, and returns the JSON of the response, or null if it has none.
 * Throws the Error of `errorOf`, or one with the status 0 if no response arrives.
 * The status 401 also sends the event "unauthorized" to the window.
 */
export async function api(method, url, body) {
  let response, content;
  try {
    response = await fetch(url, {
      method,
      headers: body === undefined ? CLIENT_HEADER : { ...CLIENT_HEADER, "Content-Type": "application/json" },
      body: body === undefined ? null : JSON.stringify(body),
      signal: method === "GET" ? AbortSignal.timeout(READ_LIMIT_MS) : null,
    });
    content = await response.text();
  } catch {
    throw Object.assign(new Error(method === "GET" ? NO_ANSWER : OUTCOME_UNKNOWN), { status: 0 });
  }
  if (response.status === 401 && url !== "/api/me") dispatchEvent(new Event("unauthorized"));
  if (!response.ok) throw errorOf(response.status, content);
  return parsed(content);
}

/**
 * Returns `{value, error, reload}` for `load(report, signal)`, which may call `report` with intermediate values.
 * During a reload the previous value stays, and intermediate values are ignored. A value that was loaded for another
 * `key` is never returned.
 */
export function useLoaded(key, load) {
  const [state, setState] = useState({});
  const [version, setVersion] = useState(0);
  useEffect(() => {
    const end = new AbortController();
    const set = (result) => end.signal.aborted || setState({ key, ...result });
    const isReload = state.key === key && state.value;
    const report = (value) => isReload || set({ value });
    load(report, end.signal).then((value) => set({ value }), (error) => set({ error }));
    return () => end.abort();
  }, [key, version]);
  return { ...(state.key === key && state), reload: () => setVersion((last) => last + 1) };
}

export const useAnswer = (url) => useLoaded(url, () => api("GET", url));

/** Calls the latest `handler` for each event of this name at the window. */
export function useEvent(name, handler) {
  const [latest] = useState({});
  latest.handler = handler;
  useEffect(() => {
    const listener = (event) => latest.handler(event);
    addEventListener(name, listener);
    return () => removeEventListener(name, listener);
  }, [name]);
}
