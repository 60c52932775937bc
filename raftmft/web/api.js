// Requests to the node, and hooks that load data for pages.

import { afterClick } from "./clicks.js";
import { Panel, useContext } from "./preact.js";
import * as requests from "./shared/requests.js";
import { T } from "./texts.js";

const READ_LIMIT_MS = 15_000;
const HEADERS = { "content-type": "application/json", "x-raftmft-panel": "1" };

/** Returns a query string such as "?a=1&b=2", omitting empty values. */
export function queryText(query = {}) {
  const given = Object.entries(query).filter(([, value]) => (value ?? "") !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/** Returns the response of the admin API or of a route below /panel/. Throws an Error with a one-line message. */
export async function ask(method, path, { query, body, signal } = {}) {
  const url = (path.startsWith("/panel/") ? "" : "/api/v1") + path + queryText(query);
  const { ok, status, value } =
    await requests.request(method, url, { headers: HEADERS, body, signal, readLimitMs: READ_LIMIT_MS });
  if (value === undefined) throw new Error(method === "GET" ? T.noAnswer : T.outcomeUnknown);
  if (status === 401) dispatchEvent(new Event("signedout"));
  const isUnknownRoute = status === 405 || (status === 404 && value.error?.startsWith("there is no route "));
  if (!ok) throw Object.assign(new Error(isUnknownRoute ? T.unknownRoute : value.error), { status });
  return value;
}

/** Returns `{rows, answer}` for a list whose rows have the key `of`. */
export async function loadPage(path, of, query, signal) {
  const answer = await ask("GET", path, { query, signal });
  return { rows: answer[of], answer };
}

/** The `useLoaded` of shared/requests.js. It reloads with the whole panel, and shows no result during a click. */
export const useLoaded = (key, load) =>
  requests.useLoaded(key, load, { version: useContext(Panel).version, reportsReload: true, schedule: afterClick });

export const useAnswer = (path, query) => useLoaded(path + queryText(query), () => ask("GET", path, { query }));
