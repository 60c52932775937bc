// Requests to the server, and a hook that loads data for a page. The api.js of each application builds on them.

import { useEffect, useState } from "./preact.js";

/** Returns the value of a JSON text, or undefined if it is not valid. */
export function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Sends `body` as JSON, and returns `{ok, status, value}` with the JSON of the response. The status is 0 if no response
 * arrives. A GET request without a `signal` ends after `readLimitMs`.
 */
export async function request(method, url, { headers, body, signal, readLimitMs }) {
  try {
    const response = await fetch(url, {
      method,
      headers: body ? { ...headers, "content-type": "application/json" } : headers,
      body: body && JSON.stringify(body),
      signal: signal ?? (method === "GET" ? AbortSignal.timeout(readLimitMs) : null),
    });
    return { ok: response.ok, status: response.status, value: parsed(await response.text()) };
  } catch {
    return { ok: false, status: 0 };
  }
}

/**
 * Returns `{value, error, time, reload}` for `load(report, signal)`, which may call `report` with intermediate values.
 * A value that was loaded for another `key` is never returned.
 *
 * A change of `version` reloads too. During a reload the previous value stays, and intermediate values replace it only
 * with `reportsReload`. `schedule(update)` decides when a result is shown.
 */
export function useLoaded(key, load, { version, reportsReload = false, schedule = (update) => update() } = {}) {
  const [state, setState] = useState({});
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    const end = new AbortController();
    const set = (result) => schedule(() => end.signal.aborted || setState({ key, time: Date.now(), ...result }));
    const keepsValue = !reportsReload && state.key === key && state.value;
    const report = (value) => keepsValue || set({ value });
    load(report, end.signal).then((value) => set({ value }), (error) => set({ error }));
    return () => end.abort();
  }, [key, version, reloads]);
  return { ...(state.key === key && state), reload: () => setReloads((last) => last + 1) };
}
