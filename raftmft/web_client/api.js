// Requests to the server, and hooks for data and events.

import { messageOf } from "./messages.js";
import { useLayoutEffect, useState } from "./shared/preact.js";
import { request, useLoaded } from "./shared/requests.js";

const READ_LIMIT_MS = 30_000;
const NO_ANSWER = "The server cannot be reached. Check your connection, and try again.";
const OUTCOME_UNKNOWN = "The connection was lost. Check whether the change was made before you try again.";

/** Every request has this header. Another site cannot set it, which protects against request forgery. */
export const CLIENT_HEADER = { "X-Raftmft-Client": "1" };

/** Returns an Error for a failed response, with `status`, `code`, and `details` (the JSON of the response). */
export function errorOf(status, value) {
  const details = value ?? {};
  return Object.assign(new Error(messageOf(status, details)), { status, code: details.code, details });
}

/**
 * Sends `body` as JSON, and returns the JSON of the response, or null if it has none.
 * Throws the Error of `errorOf`, or one with the status 0 if no response arrives.
 * The status 401 also sends the event "unauthorized" to the window.
 */
export async function api(method, url, body) {
  const { ok, status, value } =
    await request(method, url, { headers: CLIENT_HEADER, body, readLimitMs: READ_LIMIT_MS });
  if (status === 0) throw Object.assign(new Error(method === "GET" ? NO_ANSWER : OUTCOME_UNKNOWN), { status });
  if (status === 401 && url !== "/api/me") dispatchEvent(new Event("unauthorized"));
  if (!ok) throw errorOf(status, value);
  return value ?? null;
}

/** For `catch`: turns the status 404 into null. */
export const unlessGone = (error) => (error.status === 404 ? null : Promise.reject(error));

export const useAnswer = (url) => useLoaded(url, () => api("GET", url));

/** Calls the latest `handler` for each event of this name at the window. */
export function useEvent(name, handler) {
  const [latest] = useState({});
  latest.handler = handler;
  useLayoutEffect(() => { // useEffect would miss the events between the render and the next paint
    const listener = (event) => latest.handler(event);
    addEventListener(name, listener);
    return () => removeEventListener(name, listener);
  }, [name]);
}
