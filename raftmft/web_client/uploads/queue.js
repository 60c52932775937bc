// The upload queue of this tab. It outlives pages and sign-ins, but not a change of user.
//
// A chosen file leaves the queue only when it was sent, when the user removes it, or with a notice.
//
// The states of an item:
//   waiting    for one of the MAX_PARALLEL places, or for another item with the same path
//   sending
//   retrying   after a failure of the network or the cluster. It keeps its place, so an outage causes few requests.
//   paused     by the user
//   conflict   the name exists, and the user decides: replace, keep both, or skip
//   failed     with `error`; the user can try again
//   done

import { child, encodedPath, parentOf, pathFrom, segmentsOf, withSuffix } from "../paths.js";
import { counted } from "../shared/phrases.js";
import { useLayoutEffect, useState } from "../shared/preact.js";
import { toast } from "../widgets.js";
import { checkReadable, EMPTY_PREFIX, extended, haveSameContent } from "./content.js";
import { claim, forget, forgetAll, keyOf, recall, recallUnsent, remember, rememberUnsent } from "./resume.js";
import { createFolder, terminate, transfer } from "./transfer.js";

/** A browser opens six connections to a host. The others stay free for browsing and downloads. */
const MAX_PARALLEL = 4;
export const MAX_ITEMS = 100_000;
const RETRY_DELAYS_MS = [250, 500, 1000, 2000, 2000, 4000, 4000, 8000, 15_000];
const MAX_OUTAGE_MS = 30 * 60_000;
/** How often in a row an upload may have vanished from the server, or be at another offset there. */
const MAX_RESTARTS = 5;
const MAX_COPY_NUMBER = 100;
const MAX_SIGN_OUT_WAIT_MS = 3000;
const RENDER_MS = 250;
const [TOO_MANY, NO_SPACE] = [429, 507];
const TEMPORARY_STATUSES = new Set([0, 408, 423, 429, 500, 502, 503, 504, 520, 521, 522, 523, 524]);

const GAVE_UP = "The server could not be reached for 30 minutes.";
const notSent = (count, reason) => `${counted(count, "upload")} did not finish, because ${reason}.`;

let items = [];
/** Says what happened to files that are not in the queue. It stays until the user dismisses it or chooses files. */
let notice = recallUnsent() ? `${notSent(recallUnsent(), "the page was left")} Choose the files again.` : null;
/** The number of dropped selections whose folders are still being read. */
let reading = 0;
let user = null;
let isHeld = false;
let lastNumber = 0;
let renderTimer = null;
const waiting = new Set();
const running = new Set();
const listeners = new Set();

const countUnsent = () => items.reduce((count, item) => count + (item.state !== "done"), reading);

function changed() {
  renderTimer ??= setTimeout(() => {
    renderTimer = null;
    rememberUnsent(countUnsent());
    for (const listener of listeners) listener({});
  }, RENDER_MS);
}

/** Stops what the item is doing, and gives it another state. */
function setState(item, state, error = null) {
  item.stop?.abort();
  Object.assign(item, { state, error, stop: null });
  running.delete(item);
  waiting[state === "waiting" ? "add" : "delete"](item);
  changed();
}

function startWaiting() {
  for (const item of waiting) {
    if (isHeld || running.size >= MAX_PARALLEL) return;
    if ([...running].some((other) => other.path === item.path && other !== item.twin)) continue;
    setState(item, "sending");
    running.add(item);
    item.stop = new AbortController();
    (item.twin ? compareWithTwin : run)(item, item.stop.signal);
  }
}

/** Ends the item's connection to an upload on the server. */
function detach(item) {
  forget(item.key);
  item.release?.();
  Object.assign(item, { id: null, idempotencyKey: null, key: null, release: null, prefix: EMPTY_PREFIX });
}

/** Drops the server's upload, so that the next attempt starts from the first byte. */
function discard(item) {
  const { id } = item;
  detach(item);
  Object.assign(item, { sent: 0, wasSentEarlier: false });
  return id && terminate(item, id);
}

/** Gives the item the upload that an earlier page has begun with the same content, if there is one. */
async function adopt(item, signal) {
  if (!item.key) {
    const key = await keyOf(item.base || user, item.path, item.file);
    const release = key && await claim(key);
    if (signal.aborted) release?.();
    else if (release) Object.assign(item, { key, release });
  }
  signal.throwIfAborted();
  const earlier = recall(item.key);
  if (!earlier) return;
  item.prefix = await extended(item.prefix, item.file, earlier.prefix?.length ?? 0, signal);
  if (item.prefix.digest === earlier.prefix?.digest) Object.assign(item, { id: earlier.id, wasSentEarlier: true });
  else await terminate(item, earlier.id);
}

/** Removes the item if it is the same file as its `twin`, which then continues. Otherwise, both are sent. */
async function compareWithTwin(item, signal) {
  const { twin } = item;
  const isSame = await haveSameContent([item.file, twin.file], signal);
  if (signal.aborted) return;
  item.twin = null;
  if (isSame && twin.state !== "removed") {
    if (["paused", "failed"].includes(twin.state)) setState(twin, "waiting");
    else toast("Files that you have chosen twice are uploaded once.");
    setState(item, "removed");
    items.splice(items.indexOf(item), 1);
  } else {
    setState(item, "waiting");
  }
  startWaiting();
}

/** Waits for the delay, the return of the network, or the signal. */
function delay(ms, signal) {
  return new Promise((resolve) => {
    const over = AbortSignal.timeout(ms);
    for (const [source, name] of [[window, "online"], [signal, "abort"]]) {
      source.addEventListener(name, resolve, { signal: over });
    }
    setTimeout(resolve, ms);
  });
}

/** Creates a folder of a dropped tree, with one request for all the files in it. */
function ensureFolder({ base, directory, folders }, path) {
  if (path === directory) return null;
  if (!folders.has(path)) {
    folders.set(path, createFolder(base, path).catch((error) => {
      folders.delete(path);
      throw error;
    }));
  }
  return folders.get(path);
}

async function attempt(item, signal, onAdvance) {
  if (item.problem) throw new Error(item.problem);
  await ensureFolder(item, item.file ? parentOf(item.path) : item.path);
  if (!item.file) return;
  await checkReadable(item.file); // a request with an unreadable body would fail like the network
  if (!item.id) await adopt(item, signal);
  item.idempotencyKey ??= crypto.randomUUID();
  await transfer(item, {
    signal,
    onCreated(id) {
      item.id = id;
      remember(item);
    },
    async beforeSending(end) {
      item.wasSentEarlier = false;
      if (item.key) item.prefix = await extended(item.prefix, item.file, end, signal);
      remember(item);
    },
    onProgress(bytes) {
      if (bytes > item.mostSent) onAdvance();
      Object.assign(item, { state: "sending", error: null, sent: bytes, mostSent: Math.max(bytes, item.mostSent) });
      changed();
    },
  });
}

/** Gives the item the next name of the series "report (2).pdf", "report (3).pdf". */
function renumber(item) {
  item.copyNumber += 1;
  item.path = withSuffix(item.originalPath, item.copyNumber);
}

// Only the errors of tus requests have a `method`, and the response to HEAD has no `code`.
const isNameTaken = ({ method, status, code }) =>
  status === 409 && (method === "HEAD" || (method && code === "exists"));
const isUploadGone = ({ method, status }) => [404, 410].includes(status) && ["HEAD", "PATCH"].includes(method);
// Browsers repeat a request by themselves when its connection is reset, so an offset can be outdated after a failover.
const isOutOfStep = ({ code }) => code === "wrong_offset";

/** Sends an item until it is done, needs the user, or the signal stops it. */
async function run(item, signal) {
  let [failures, restarts, lastAdvance] = [0, 0, Date.now()];
  const onAdvance = () => ([failures, restarts, lastAdvance] = [0, 0, Date.now()]);
  while (!signal.aborted) {
    const error = await attempt(item, signal, onAdvance).then(() => null, (error) => error);
    if (signal.aborted) return;
    if (!error) {
      detach(item);
      Object.assign(item, { sent: item.size, finished: new Date().toISOString() });
      setState(item, "done");
      dispatchEvent(new CustomEvent("uploaded", { detail: item.path }));
    } else if (error.status === 401) {
      // The delay grows, in case the user is signed in and only this upload is refused.
      await delay(RETRY_DELAYS_MS[item.denials++] ?? RETRY_DELAYS_MS.at(-1), signal);
      if (signal.aborted) return;
      uploads.hold();
      dispatchEvent(new Event("unauthorized"));
    } else if (isNameTaken(error) && !item.replaces) {
      discard(item);
      if (item.copyNumber > 1 && item.copyNumber < MAX_COPY_NUMBER) renumber(item);
      else setState(item, "conflict");
    } else if (isUploadGone(error) && restarts++ < MAX_RESTARTS) {
      discard(item);
    } else if (!TEMPORARY_STATUSES.has(error.status) && !(isOutOfStep(error) && restarts++ < MAX_RESTARTS)) {
      if (error.status !== NO_SPACE) discard(item); // once there is space, a retry continues
      setState(item, "failed", error.message);
    } else if (Date.now() - lastAdvance > MAX_OUTAGE_MS) {
      setState(item, "failed", error.status ? error.message : GAVE_UP);
    } else {
      Object.assign(item, { state: "retrying", error: error.status === TOO_MANY ? error.message : null });
      changed();
      await delay(RETRY_DELAYS_MS[failures++] ?? RETRY_DELAYS_MS.at(-1), signal);
    }
  }
  startWaiting();
}

/** Returns an action on a list of items, which applies `change` to those in one of `states`. */
const action = (states, change) => (some) => {
  some.filter((item) => states.includes(item.state)).forEach(change);
  startWaiting();
};

const likenessOf = ({ base, originalPath, file }) => [base, originalPath, file?.size, file?.lastModified].join(" ");

function append({ base, directory, mayReplace, replaces = false }, files) {
  if (!files.length) throw new Error("Nothing was uploaded, because your selection contains no files.");
  if (items.length + files.length > MAX_ITEMS) items = items.filter((item) => item.state !== "done");
  if (items.length + files.length > MAX_ITEMS) {
    throw new Error(`At most ${MAX_ITEMS.toLocaleString()} files can be uploaded at a time. Choose fewer files.`);
  }
  const folders = new Map();
  const unsent = new Map(items.filter((item) => item.file && !item.twin && item.state !== "done")
    .map((item) => [likenessOf(item), item]));
  for (const { file, path: label, problem } of files) {
    const path = pathFrom([...segmentsOf(directory), ...segmentsOf(encodedPath(label))]);
    const item = { number: ++lastNumber, base, directory, path, file, folders, mayReplace, size: file?.size ?? 0,
                   originalPath: path, copyNumber: 1, replaces, id: null, sent: 0, mostSent: 0, denials: 0,
                   prefix: EMPTY_PREFIX, problem };
    item.twin = unsent.get(likenessOf(item));
    items.push(item);
    setState(item, problem ? "failed" : "waiting", problem);
  }
}

export const uploads = {
  /**
   * Adds `files`, a promise of a list of `{file, path}` with paths relative to the target's directory. An empty folder
   * has no `file`, and an entry that cannot be sent has a `problem` instead.
   */
  async add(target, files) {
    const chooser = user;
    notice = null;
    reading += 1;
    try {
      const found = await files;
      if (user === chooser) append(target, found);
    } catch (error) {
      notice = error.message;
    }
    reading -= 1;
    changed();
    startWaiting();
  },

  itemsIn: (directory) => items.filter((item) => item.directory === directory),

  /** Resolves once each of these items is done or was removed. Those that have arrived have a time in `finished`. */
  settled: (some) => new Promise((resolve) => {
    function check() {
      if (!some.every(({ state }) => state === "done" || state === "removed")) return;
      listeners.delete(check);
      resolve();
    }
    listeners.add(check);
    check();
  }),

  notice: () => notice,
  setNotice(text) {
    notice = text;
    changed();
  },

  pause: action(["waiting", "sending", "retrying"], (item) => setState(item, "paused")),
  resume: action(["paused"], (item) => setState(item, "waiting")),
  retry: action(["failed"], (item) => setState(item, "waiting")),
  replace: action(["conflict"], (item) => {
    if (!item.mayReplace) return;
    item.replaces = true;
    setState(item, "waiting");
  }),
  keepBoth: action(["conflict"], (item) => {
    renumber(item);
    setState(item, "waiting");
  }),

  /** Removes items from the queue, and cancels those that are unfinished. Resolves when the server has been told. */
  remove(some) {
    const told = some.map((item) => {
      setState(item, "removed", item.state === "failed" ? item.error : null);
      return discard(item);
    });
    items = items.filter((item) => item.state !== "removed");
    startWaiting();
    return Promise.all(told);
  },

  cancelAll: () =>
    Promise.race([uploads.remove(items), new Promise((resolve) => setTimeout(resolve, MAX_SIGN_OUT_WAIT_MS))]),

  /** Stops sending until `release`, because the sign-in has ended or may have changed. */
  hold() {
    isHeld = true;
    const others = [...waiting];
    waiting.clear();
    for (const item of [...running, ...others]) setState(item, "waiting");
  },

  release() {
    isHeld = false;
    startWaiting();
  },

  /** Continues the uploads of the same user, and drops those of another. Null means that the user has signed out. */
  setUser(name) {
    if (name !== user) {
      if (name && countUnsent()) uploads.setNotice(notSent(countUnsent(), "another user has signed in"));
      for (const item of items) {
        setState(item, "removed");
        item.release?.();
      }
      items = [];
      dispatchEvent(new Event("userchanged"));
    }
    if (name === null) forgetAll();
    user = name;
    uploads.release();
  },

  isUnfinished: () => countUnsent() > 0,
  isHeld: () => isHeld,
};

/** Returns the items of the queue, and renders again when they change. */
export function useUploads() {
  const [, update] = useState();
  useLayoutEffect(() => {
    listeners.add(update);
    return () => listeners.delete(update);
  }, []);
  return items;
}

/** The item's path below the folder into which it was dropped. */
export const relativePath = ({ path, directory }) => path.slice(child(directory, "").length);

addEventListener("pagehide", () => rememberUnsent(countUnsent()));
addEventListener("beforeunload", (event) => uploads.isUnfinished() && event.preventDefault());
