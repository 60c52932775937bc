// What the user is about to send or request. It outlives the page, so a long upload is sent even if the user goes on.
//
// Nothing is uploaded before the user chooses Send. The files then go to a new folder, and the link is created when all
// of them have arrived. After any failure the draft remains, and another attempt uploads only what is missing.

import { api } from "../api.js";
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
const NO_FOLDER = "You cannot create folders at the top of your files. Open a folder on the Files page, and choose "
  + "Share or Request files there.";

const drafts = new Map();
const listeners = new Set();
const changed = () => listeners.forEach((listener) => listener({}));

class Draft {
  /** Each is `{file, path, isUploaded}`, with a path like "/report.pdf". */
  files = [];
  values = {};
  /** Says what is being waited for, while the draft is being sent. */
  progress = null;
  directory = null;
  error = null;
  /** A link without recipients, until the user has seen its address. */
  created = null;

  constructor(kind) {
    this.kind = kind;
  }

  update(changes) {
    Object.assign(this, changes);
    changed();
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
    if (files.length > MAX_FILES) return this.update({ error: `You can send at most ${MAX_FILES} files at once.` });
    this.update({ files, error: found.find(({ problem }) => problem)?.problem });
  }

  remove(one) {
    this.update({ files: this.files.filter((other) => other !== one) });
  }

  async send(body) {
    if (this.kind === "share" && !this.files.length) return this.update({ error: "Choose the files to send." });
    this.update({ error: null, progress: "Sending…" });
    try {
      this.directory ??= await newFolder(FOLDERS[this.kind]);
      await this.upload();
      const link = await this.createLink(body);
      this.update({ files: [], values: {}, directory: null, progress: null, created: link.recipients.length ? null : link });
      if (listeners.size && link.recipients.length) showSent(link);
      else if (!listeners.size) toast(this.created ? "Your link is ready on the Send page." : "Your files were sent.");
    } catch (error) {
      this.update({ error, progress: null });
      if (!listeners.size) uploads.setNotice("Your files were not sent. The Send page has the reason.");
    }
  }

  async upload() {
    const missing = this.files.filter(({ isUploaded }) => !isUploaded);
    if (!missing.length) return;
    const { directory } = this;
    this.update({ progress: "Your message is sent when all files are uploaded." });
    await uploads.add({ base: "", directory, mayReplace: true },
                      missing.map(({ file, path }) => ({ file, path: nameOf(path) })));
    const done = await uploads.finished(directory);
    for (const one of missing) {
      const item = done.find(({ file }) => file === one.file);
      if (item) Object.assign(one, { isUploaded: true, path: `/${lastSegment(item.path)}` });
    }
    uploads.remove(done);
    if (missing.some(({ isUploaded }) => !isUploaded)) throw new Error("Nothing was sent, because a file was not uploaded.");
  }

  async createLink(body) {
    const names = this.kind === "share" ? this.files.map(({ path }) => lastSegment(path)) : null;
    for (const since = Date.now(); ;) {
      if (drafts.get(this.kind) !== this) throw new Error("Another user has signed in.");
      try {
        return await api("POST", "/api/links", { ...body, href: `/files${this.directory}`, names });
      } catch (error) {
        if (!/is still being inspected/.test(error.details?.error) || Date.now() - since > MAX_INSPECTION_MS) throw error;
      }
      this.update({ progress: "Waiting for the security scan of your files…" });
      await new Promise((resolve) => setTimeout(resolve, INSPECTION_POLL_MS));
    }
  }
}

async function newFolder(parent) {
  const path = child(`/${parent}`, encoded(localTime(Date.now()).replace("T", " ").replaceAll(":", ".")));
  await createFolder("", path).catch((error) => Promise.reject(error.status === 403 ? new Error(NO_FOLDER) : error));
  return path;
}

/** Returns the draft of a kind of link, and renders again when it changes. */
export function useDraft(kind) {
  const [, update] = useState();
  useEffect(() => {
    listeners.add(update);
    return () => listeners.delete(update);
  }, []);
  if (!drafts.has(kind)) drafts.set(kind, new Draft(kind));
  return drafts.get(kind);
}

addEventListener("userchanged", () => drafts.clear());
addEventListener("beforeunload", (event) => [...drafts.values()].some(({ progress }) => progress) && event.preventDefault());
