// What the user is about to send or request. It outlives the page, so a long upload is sent even if the user goes on.
//
// Nothing is uploaded before the user chooses Send and the server has checked the form. The files then go to a draft on
// the server, which is sent when all of them have arrived. After any failure the draft remains, and another attempt
// uploads only what is missing. The server sends everything in a draft, so removed files must be deleted first.

import { api, unlessGone } from "../api.js";
import { fileUrl, loadFolder } from "../files/listing.js";
import { grouped } from "../grouping.js";
import {
  encodedPath, isWithin, lastSegment, parentOf, pathOfHref, segmentsOf, shownPath, withSuffix,
} from "../paths.js";
import { number } from "../shared/format.js";
import { useLayoutEffect, useState } from "../shared/preact.js";
import { uploads } from "../uploads/queue.js";
import { toast } from "../widgets.js";
import { showSent } from "./dialog.js";

const [MAX_ENTRIES, MAX_FILES] = [500, 10_000];
const [INSPECTION_POLL_MS, MAX_INSPECTION_MS] = [2000, 15 * 60_000];
const TOO_MANY = `You can send at most ${MAX_ENTRIES} items at once, with ${number(MAX_FILES)} files in all.`;
const CANCELLED = "Nothing was sent, because you have cancelled.";
const INCOMPLETE = "Nothing was sent, because not all files were uploaded. Remove the marked files, or try again.";
const VANISHED = "The server has removed this file after the upload, for example because of a security scan.";
const ALREADY_SENT = "An earlier attempt has already sent these files. The Links page shows to whom.";

const drafts = new Map();

export const topOf = (path) => `/${segmentsOf(path)[0]}`;
export const discardDraft = (id) => api("DELETE", `/api/drafts/${id}`).catch(unlessGone);
export const isBeingSent = (id) => [...drafts.values()].some((draft) => draft.id === id && draft.stage);

const likenessOf = (files) => files.map(({ file, origin }) => [origin, file?.size, file?.lastModified]).sort().join();

class Draft {
  /** Each is `{file, path, origin, isUploaded, problem}`, with paths like "/a/b.pdf". An empty folder has no file. */
  files = [];
  values = {};
  /** "preparing", "uploading" or "scanning", while the draft is being sent. */
  stage = null;
  isCancelled = false;
  /** The draft on the server, and its directory. */
  id = null;
  directory = null;
  /** The folder that the user has chosen for a request. */
  folder = null;
  error = null;
  /** A link without recipients, until the user has seen its address. */
  created = null;
  /** The paths that an earlier attempt may have uploaded, and that the user has removed since. */
  removed = [];
  listeners = new Set();

  constructor(kind) {
    this.kind = kind;
  }

  update(changes) {
    Object.assign(this, changes);
    this.listeners.forEach((listener) => listener({}));
  }

  /** Adds `{file, path, problem}` items. Another file or folder with the name of an earlier one gets a number. */
  add(found) {
    const entries = grouped(this.files, ({ path }) => topOf(path));
    const known = new Set([...entries.values()].map(likenessOf));
    const readable = found.filter(({ problem }) => !problem)
      .map(({ file, path }) => ({ file, origin: encodedPath(path) }));
    const isInFolder = ({ origin }) => topOf(origin) !== origin;
    for (const files of grouped(readable, (one) => (isInFolder(one) ? topOf(one.origin) : one)).values()) {
      if (known.has(likenessOf(files))) continue;
      const first = topOf(files[0].origin);
      let top = first;
      for (let copy = 2; entries.has(top); copy++) top = withSuffix(first, copy);
      entries.set(top, files.map((one) => ({ ...one, path: top + one.origin.slice(first.length) })));
    }
    const files = [...entries.values()].flat();
    if (entries.size > MAX_ENTRIES || files.length > MAX_FILES) return this.update({ error: new Error(TOO_MANY) });
    const unread = found.filter(({ problem }) => problem);
    const others = unread.length > 1 ? ` and ${number(unread.length - 1)} more` : "";
    const error = unread[0] && new Error(`Left out “${unread[0].path.slice(1)}”${others}. ${unread[0].problem}`);
    this.update({ files, error });
  }

  /** Removes a file, or a folder with everything in it. */
  remove(path) {
    this.update({ files: this.files.filter((one) => !isWithin(one.path, path)), error: null });
    const isLast = !this.files.some((one) => topOf(one.path) === topOf(path));
    if (this.directory) this.removed.push(isLast ? topOf(path) : path);
    if (this.id && !this.files.length) this.startOver();
  }

  /** Gives up the draft on the server. If it cannot be deleted now, it expires. */
  async startOver() {
    const { id } = this;
    for (const one of this.files) one.isUploaded = false;
    Object.assign(this, { id: null, directory: null, removed: [] });
    if (id) await discardDraft(id).catch(() => {});
  }

  /**
   * Deletes the removed files from the server. Those that await inspection go first, or they could appear later.
   * So do uploads whose cancellation has not reached the server, because they would keep the draft from being sent.
   */
  async deleteRemoved() {
    const paths = this.removed.map((path) => this.directory + path);
    const isUnwanted = (item) =>
      (item.state === "pending" ? paths : [this.directory]).some((path) => isWithin(item.path, shownPath(path)));
    for (let after = this.directory && this.files.length ? "" : null; after !== null;) {
      const { items, next } = await api("GET", `/api/unfinished?limit=1000${after}`);
      for (const { id } of items.filter(isUnwanted)) {
        await api("DELETE", `/api/unfinished/${id}`).catch(unlessGone);
      }
      after = next ? `&after=${encodeURIComponent(next)}` : null;
    }
    for (const path of paths) await api("DELETE", `${fileUrl("", path)}?recursive`).catch(unlessGone);
    this.removed = [];
  }

  /** Has the server check the form, and creates its draft if there is none, or if that has expired. */
  async openDraft(body) {
    if (!this.id) await this.startOver();
    const sizes = this.files.filter(({ file, isUploaded }) => file && !isUploaded).map(({ file }) => file.size);
    const needs = { size: sizes.reduce((sum, bytes) => sum + bytes, 0), files: sizes.length };
    try {
      const draft = await api("POST", "/api/drafts", { ...body, ...needs, draft: this.id });
      if (!this.id) this.update({ id: draft.id, directory: pathOfHref(draft.href) });
    } catch (error) {
      if (error.status !== 404 || !this.id) throw error;
      this.id = null;
      await this.openDraft(body);
    }
  }

  /** Prepares the place of the files, and returns the fields of a link that name it. */
  async prepare(body) {
    const isShare = this.kind === "share";
    if (isShare && !this.files.some(({ file }) => file)) throw new Error("Choose the files to send.");
    if (this.folder) return { href: `/files${this.folder}` };
    if (!isShare) return { private: true };
    // A file that cannot be deleted, for example under a legal hold, stays behind in the old draft.
    await this.deleteRemoved()
      .catch((error) => ([403, 409].includes(error.status) ? this.startOver() : Promise.reject(error)));
    await this.openDraft(body);
    return { draft: this.id };
  }

  async send(body) {
    this.update({ error: null, isCancelled: false, stage: "preparing" });
    try {
      const place = await this.prepare(body);
      await this.upload();
      const link = await this.createLink({ ...body, ...place });
      const isMailed = link.recipients.length > 0;
      this.update({ files: [], values: {}, id: null, directory: null, folder: null, stage: null,
                    created: isMailed ? null : link });
      if (!this.listeners.size) toast(isMailed ? "Your message is on its way." : "The Send page has your link.");
      else if (isMailed) showSent(link);
    } catch (error) {
      if (error.code === "already_sent") { // the answer to an earlier request was lost
        return this.update({ id: null, directory: null, files: [], removed: [], stage: null,
                             error: new Error(ALREADY_SENT) });
      }
      this.update({ error, stage: null });
      if (drafts.get(this.kind) !== this) uploads.setNotice("Nothing was sent, because you have signed out.");
      else if (!this.listeners.size) uploads.setNotice("Nothing was sent. The Send page has the reason.");
    }
  }

  /** Returns to the form. A link that is already being created is still sent. */
  cancel() {
    this.isCancelled = true;
    uploads.remove(uploads.itemsIn(this.directory));
  }

  checkWanted() {
    if (this.isCancelled || drafts.get(this.kind) !== this) throw new Error(CANCELLED);
  }

  async upload() {
    const missing = this.files.filter(({ isUploaded }) => !isUploaded);
    if (!missing.length) return;
    this.checkWanted();
    const { directory } = this;
    this.update({ stage: "uploading" });
    await uploads.add({ base: "", directory, mayReplace: true, replaces: true },
                      missing.map(({ file, path }) => ({ file, path: shownPath(path) })));
    const items = uploads.itemsIn(directory);
    await uploads.settled(items);
    const byPath = new Map(items.map((item) => [item.originalPath, item]));
    for (const one of missing) {
      const item = byPath.get(directory + one.path);
      const path = item?.path.slice(directory.length);
      if (item?.finished) Object.assign(one, { isUploaded: true, problem: null, path });
      else one.problem = item?.error ?? (this.isCancelled ? null : "The upload was cancelled.");
    }
    uploads.remove(items);
    if (missing.some(({ problem }) => problem)) throw new Error(INCOMPLETE);
  }

  async createLink(body) {
    for (const since = Date.now(); ;) {
      this.checkWanted();
      try {
        return await api("POST", "/api/links", body);
      } catch (error) {
        const isInspected = error.code === "inspecting";
        const mayLackFiles = !isInspected && [404, 422].includes(error.status);
        if (mayLackFiles && await this.markVanished()) throw new Error(INCOMPLETE);
        if (!isInspected || Date.now() - since > MAX_INSPECTION_MS) throw error;
      }
      this.update({ stage: "scanning" });
      await new Promise((resolve) => setTimeout(resolve, INSPECTION_POLL_MS));
    }
  }

  /** Marks the uploaded files that are gone, so that the next attempt uploads them again. Returns whether any are. */
  async markVanished() {
    for (const [parent, files] of grouped(this.files, ({ path }) => parentOf(this.directory + path))) {
      const listing = await loadFolder("", parent, () => {}, {}).catch(unlessGone);
      const present = new Set((listing ? listing.entries ?? files : []).map(({ path }) => lastSegment(path)));
      for (const one of files.filter(({ path }) => !present.has(lastSegment(path)))) {
        Object.assign(one, { isUploaded: false, problem: VANISHED });
      }
    }
    return this.files.some(({ isUploaded }) => !isUploaded);
  }
}

/** Returns the draft of a kind of link, and renders again when it changes. */
export function useDraft(kind) {
  const [, update] = useState();
  if (!drafts.has(kind)) drafts.set(kind, new Draft(kind));
  const draft = drafts.get(kind);
  useLayoutEffect(() => {
    draft.listeners.add(update);
    return () => draft.listeners.delete(update);
  }, [draft]);
  return draft;
}

addEventListener("userchanged", () => drafts.clear());
addEventListener("beforeunload", (event) => [...drafts.values()].some(({ stage }) => stage) && event.preventDefault());
