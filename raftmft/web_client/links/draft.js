// What the user is about to send or request. It outlives the page, so a long upload is sent even if the user goes on.
//
// Nothing is uploaded before the user chooses Send. The files then go to a new folder, and the link is created when all
// of them have arrived. After any failure the draft remains, and another attempt uploads only what is missing.

import { api } from "../api.js";
import { fileUrl, stat } from "../files/listing.js";
import { child, encoded, lastSegment, nameOf, withSuffix } from "../paths.js";
import { localTime } from "../shared/format.js";
import { useEffect, useState } from "../shared/preact.js";
import { uploads } from "../uploads/queue.js";
import { createFolder } from "../uploads/transfer.js";
import { toast } from "../widgets.js";
import { showSent } from "./dialog.js";

export const FOLDERS = { share: "Sent", request: "Received" };
const MAX_FILES = 500;
const [INSPECTION_POLL_MS, MAX_INSPECTION_MS] = [2000, 15 * 60_000];
const TOO_MANY = `You can send at most ${MAX_FILES} files at once.`;
const CANCELLED = "Nothing was sent, because you have cancelled.";
const INCOMPLETE = "Nothing was sent, because not all files were uploaded. Remove the marked files, or try again.";
const VANISHED = "The server has removed this file after the upload, for example because of a security scan or a rule.";

const drafts = new Map();

class Draft {
  /** Each is `{file, path, isUploaded, problem}`, with a path like "/report.pdf". */
  files = [];
  values = {};
  /** "preparing", "uploading" or "scanning", while the draft is being sent. */
  stage = null;
  isCancelled = false;
  directory = null;
  error = null;
  /** A link without recipients, until the user has seen its address. */
  created = null;
  deletions = [];
  listeners = new Set();

  constructor(kind) {
    this.kind = kind;
  }

  update(changes) {
    Object.assign(this, changes);
    this.listeners.forEach((listener) => listener({}));
  }

  /** Adds `{file, problem}` items. Another file with the name of an earlier one gets a number. */
  add(found) {
    const files = [...this.files];
    const isSame = (a, b) => a.name === b.name && a.size === b.size && a.lastModified === b.lastModified;
    for (const { file } of found.filter(({ problem }) => !problem)) {
      if (files.some((other) => isSame(other.file, file))) continue;
      const first = `/${encoded(file.name)}`;
      let path = first;
      for (let number = 2; files.some((other) => other.path === path); number++) path = withSuffix(first, number);
      files.push({ file, path, isUploaded: false });
    }
    if (files.length > MAX_FILES) return this.update({ error: new Error(TOO_MANY) });
    const problem = found.find((one) => one.problem)?.problem;
    this.update({ files, error: problem ? new Error(problem) : null });
  }

  /** Also deletes the copy that an earlier attempt has uploaded, which would keep its space and its name. */
  remove(one) {
    if (one.isUploaded) this.deletions.push(api("DELETE", fileUrl("", this.directory + one.path)).catch(() => {}));
    this.update({ files: this.files.filter((other) => other !== one), error: null });
  }

  async send(body) {
    this.update({ error: null, isCancelled: false, stage: "preparing" });
    try {
      if (this.kind === "share" && !this.files.length) throw new Error("Choose the files to send.");
      this.directory ??= newFolderIn(FOLDERS[this.kind]);
      await Promise.all([createFolder("", this.directory), ...this.deletions.splice(0)]);
      await this.upload();
      const link = await this.createLink(body);
      const isMailed = link.recipients.length > 0;
      this.update({ files: [], values: {}, directory: null, stage: null, created: isMailed ? null : link });
      if (!this.listeners.size) toast(isMailed ? "Your message is on its way." : "The Send page has your link.");
      else if (isMailed) showSent(link);
    } catch (error) {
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
    await uploads.add({ base: "", directory, mayReplace: true },
                      missing.map(({ file, path }) => ({ file, path: nameOf(path) })));
    const items = uploads.itemsIn(directory);
    await uploads.settled(items);
    for (const one of missing) {
      const item = items.find(({ file }) => file === one.file);
      if (item?.finished) Object.assign(one, { isUploaded: true, problem: null, path: `/${lastSegment(item.path)}` });
      else one.problem = item?.error ?? (this.isCancelled ? null : "The upload was cancelled.");
    }
    uploads.remove(items);
    if (missing.some(({ problem }) => problem)) throw new Error(INCOMPLETE);
  }

  async createLink(body) {
    const names = this.kind === "share" ? this.files.map(({ path }) => lastSegment(path)) : null;
    for (const since = Date.now(); ;) {
      this.checkWanted();
      try {
        return await api("POST", "/api/links", { ...body, href: `/files${this.directory}`, names });
      } catch (error) {
        if (error.status === 404 && await this.markVanished()) throw new Error(INCOMPLETE);
        const isInspected = /is still being inspected/.test(error.details?.error);
        if (!isInspected || Date.now() - since > MAX_INSPECTION_MS) throw error;
      }
      this.update({ stage: "scanning" });
      await new Promise((resolve) => setTimeout(resolve, INSPECTION_POLL_MS));
    }
  }

  /** Marks the uploaded files that are gone, so that the next attempt uploads them again. Returns whether any are. */
  async markVanished() {
    for (const one of this.files) {
      const isGone = await stat("", this.directory + one.path).then(() => false, ({ status }) => status === 404);
      if (isGone) Object.assign(one, { isUploaded: false, problem: VANISHED });
    }
    return this.files.some(({ isUploaded }) => !isUploaded);
  }
}

const newFolderIn = (parent) =>
  child(`/${parent}`, encoded(localTime(Date.now()).replace("T", " ").replaceAll(":", ".")));

/** Returns whether the user may create the folder for this kind of link, and store files in it. */
export async function hasFolderFor(kind) {
  const found = await stat("", `/${FOLDERS[kind]}`).catch(() => stat("", "/"));
  return ["mkdir", "write"].every((right) => found.rights.includes(right));
}

/** Returns the draft of a kind of link, and renders again when it changes. */
export function useDraft(kind) {
  const [, update] = useState();
  if (!drafts.has(kind)) drafts.set(kind, new Draft(kind));
  const draft = drafts.get(kind);
  useEffect(() => {
    draft.listeners.add(update);
    return () => draft.listeners.delete(update);
  }, [draft]);
  return draft;
}

addEventListener("userchanged", () => drafts.clear());
addEventListener("beforeunload", (event) => [...drafts.values()].some(({ stage }) => stage) && event.preventDefault());
