// What the search box finds, and in which order. Pages and settings are matched here, the rest by the node.

import { ACTIONS, mayDo } from "../actions.js";
import { ask } from "../api.js";
import { maySee, PAGES, tabsOf } from "../menu.js";
import { OTHER_WAYS_TO_ADD } from "../pages/users.js";
import { T } from "../texts.js";
import { href } from "../widgets.js";

const WORDS = T.searchBox;
const MAX_OF_KIND = 5;
/** The icon of each kind of result. Among equally good matches, an earlier kind comes first. */
export const KINDS = {
  user: "user", page: "list", group: "group", folder: "dir", rule: "bolt", job: "download", connection: "plug",
  "as2-partner": "envelope", "as2-identity": "certificate",
  expectation: "calendar", option: "sliders", action: "onboard", file: "file", dir: "dir", history: "search",
};

const folded = (text) => text.normalize().toLowerCase();

/** Returns how well a result matches: 0 is best, and Infinity is no match. */
function distance({ label, aliases = [], about = "" }, text) {
  const [wanted, names] = [folded(text), [label, ...aliases].map(folded)];
  const hasWords = (line) => wanted.split(/\s+/).every((word) => line.includes(word));
  const rank = [
    label === text, names[0] === wanted, names.includes(wanted), names.some((name) => name.startsWith(wanted)),
    names.some(hasWords), hasWords(folded(`${names.join(" ")} ${about}`)),
  ].indexOf(true);
  return rank < 0 ? Infinity : rank;
}

function ranked(results, text) {
  const order = Object.keys(KINDS);
  // Partners choose the names of files, so a file never displaces a user or a page that matches by name.
  const rankOf = (one) => (one.isFile ? 4 + Math.min(distance(one, text), 9) / 10 : distance(one, text));
  return results.toSorted((a, b) => rankOf(a) - rankOf(b) || order.indexOf(a.kind) - order.indexOf(b.kind));
}

function pages(role) {
  return Object.entries(PAGES).filter(([name, { section }]) => section && maySee(role, name))
    .map(([name, { section }]) => ({
      kind: "page", label: T.pages[name], detail: T.about[name],
      about: `${T.about[name] ?? ""} ${WORDS.terms[name] ?? ""}`,
      aliases: tabsOf(role, section)[0] === name ? [name, T.sections[section]] : [name], target: href(name),
    }));
}

const actions = (role) => OTHER_WAYS_TO_ADD.filter((name) => mayDo(role, ACTIONS[name].role))
  .map((name) => ({ kind: "action", label: T.actions[name].label, action: name }));

let knownOptions;

/** Keys and descriptions do not change, so they are loaded once. */
async function options(role) {
  if (!maySee(role, "options")) return [];
  knownOptions ??= (await ask("GET", "/config")).options;
  return knownOptions.map(({ key, help }) => ({
    kind: "option", label: T.optionLabels?.[key] ?? key, aliases: [key], detail: key, about: help,
    target: href("options", { key }),
  }));
}

function resultOf({ kind, name, aliases = [], former_name: former = "" }) {
  if (kind === "file" || kind === "dir") {
    const target = href(kind === "dir" ? "files" : "file", { path: name });
    return { kind, isFile: true, label: name.split("/").at(-1), aliases: [name], detail: name, target };
  }
  const detail = [...aliases, former && WORDS.formerly(former)].filter(Boolean).join(" · ");
  return { kind, label: name, aliases: [...aliases, former], detail, target: href(kind, { name }) };
}

/** Returns `{results, note}`. The note says why results may be missing. Pages are found even if the node fails. */
export async function find(text, role) {
  let failure;
  const orElse = (value) => (error) => {
    failure = WORDS.failed(error.message);
    return value;
  };
  const fromNode = ask("GET", "/panel/search", { query: { text } }).catch(orElse({}));
  const [answer, settings] = await Promise.all([fromNode, options(role).catch(orElse([]))]);
  const local = [pages(role), actions(role), settings]
    .map((all) => ranked(all.filter((one) => distance(one, text) < Infinity), text));
  const hits = (answer.hits ?? []).filter(({ kind }) => kind in KINDS).map(resultOf);
  const results = ranked([...hits, ...local.flatMap((all) => all.slice(0, MAX_OF_KIND))], text);
  const hasMore = answer.more || local.some((all) => all.length > MAX_OF_KIND);
  const notes = [!results.length && WORDS.nothing, hasMore && WORDS.more, answer.skips_files && WORDS.skipsFiles];
  const history = { kind: "history", label: WORDS.inHistory(text), target: href("transfers", { name: text }) };
  return { results: [...results, history], note: failure ?? notes.filter(Boolean).join(" ") };
}
