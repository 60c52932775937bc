// One attempt to send one file, with tus-js-client. queue.js decides what follows a failure.
//
// The library's own retries are off. After any failed HEAD, such as a 503 during an election or a 401, they would
// discard the upload and start again from its first byte.

import { api, CLIENT_HEADER, errorOf } from "../api.js";
import { bytesOf, lastSegment } from "../paths.js";
import { parsed } from "../shared/requests.js";
import { fileReader } from "./content.js";

/** Some CDNs reject a request body of 100 MB. */
const CHUNK_BYTES = 64 << 20;
/** A smaller file is sent in the request that creates its upload. The idempotency key makes it safe to repeat that. */
export const SMALL_FILE_BYTES = 1 << 20;
/** A host that loses power closes no connection, so only silence shows that it is gone. */
const MAX_SILENCE_MS = 60_000;

/** The response to HEAD has no body, so it cannot say why an interrupted upload has failed. */
const HEAD_MESSAGES = {
  403: "You are no longer allowed to upload this file.",
  409: "The file could not be stored under its name, because that has changed in the meantime.",
  413: "The file is too large.",
  422: "The file was rejected by a security scan, or cannot be scanned.",
  423: "The server is busy.",
  507: "There is not enough space for this file.",
};

const noConnection = () => Object.assign(new Error("The server cannot be reached."), { status: 0 });
const uploadUrl = ({ base }, id) => `${base}/uploads/${id}`;

/** The library would encode the path as UTF-8, but the name of a folder may contain any bytes. */
function metadataOf({ path, replaces, idempotencyKey, copyNumber }) {
  const values = { path: bytesOf(path), overwrite: String(replaces), idempotency_key: idempotencyKey };
  if (copyNumber > 1) values.numbered = "true"; // rules then also match the name without its number
  return Object.entries(values).map(([key, value]) => `${key} ${btoa(value)}`).join(",");
}

/**
 * Sends `item.file`, and continues the upload `item.id` if there is one. Calls `onCreated(id)` and `onProgress(bytes)`.
 * Before each PATCH, it awaits `beforeSending(end)` with the offset that the request can reach.
 * Rejects with an Error as `api` does, which also has the `method` of the failed request, or with the signal's reason.
 * After that, it calls nothing and sends nothing.
 */
export function transfer(item, { signal, onCreated, beforeSending, onProgress }) {
  return new Promise((resolve, reject) => {
    let watchdog;
    // The library's abort() stops only a request in flight. During a read of the file, it goes on to report progress
    // and to send the request.
    const ended = new AbortController();
    function end(error) {
      ended.abort();
      clearTimeout(watchdog);
      signal.removeEventListener("abort", onAbort);
      if (!error) return resolve();
      upload.abort();
      reject(error);
    }
    function expectProgress() {
      clearTimeout(watchdog);
      watchdog = setTimeout(() => end(noConnection()), MAX_SILENCE_MS);
    }
    const onAbort = () => end(signal.reason);
    const upload = new globalThis.tus.Upload(item.file, {
      ...(item.id ? { uploadUrl: uploadUrl(item, item.id) } : { endpoint: `${location.origin}${item.base}/uploads` }),
      headers: CLIENT_HEADER,
      fileReader,
      chunkSize: CHUNK_BYTES,
      uploadDataDuringCreation: item.size < SMALL_FILE_BYTES,
      retryDelays: null,
      storeFingerprintForResuming: false,
      async onBeforeRequest(request) {
        ended.signal.throwIfAborted();
        if (request.getMethod() === "PATCH") {
          clearTimeout(watchdog);
          await beforeSending(Number(request.getHeader("Upload-Offset")) + CHUNK_BYTES).catch((error) => {
            end(error);
            throw error;
          });
          ended.signal.throwIfAborted();
        }
        expectProgress();
        if (request.getMethod() === "POST") request.setHeader("Upload-Metadata", metadataOf(item));
      },
      onUploadUrlAvailable: () => onCreated(lastSegment(upload.url)),
      onProgress(bytes) {
        if (ended.signal.aborted) return;
        expectProgress();
        onProgress(bytes);
      },
      onSuccess: () => end(),
      onError({ originalRequest: request, originalResponse: response }) {
        const error = response ? errorOf(response.getStatus(), parsed(response.getBody())) : noConnection();
        error.method = request?.getMethod();
        if (error.method === "HEAD") error.message = HEAD_MESSAGES[error.status] ?? error.message;
        end(error);
      },
    });
    signal.throwIfAborted();
    signal.addEventListener("abort", onAbort);
    upload.start();
  });
}

/** Frees what the server has received of an upload. If that fails, the upload expires there by itself. */
export const terminate = (item, id) =>
  globalThis.tus.Upload.terminate(uploadUrl(item, id), { headers: CLIENT_HEADER, retryDelays: null }).catch(() => {});

export const createFolder = (base, path) => api("POST", `${base}/files${path}?action=mkdir&parents`);
