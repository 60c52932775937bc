// Reads chosen files. Two files can have the same name, size and time, so only their content identifies them.

const BLOCK_BYTES = 8 << 20;
export const UNREADABLE = "The file cannot be read. It may have been changed or moved since you chose it.";
/** A prefix is the `length` and the `digest` of the beginning of a file. */
export const EMPTY_PREFIX = { length: 0, digest: "" };

const read = (blob) => blob.arrayBuffer().catch(() => Promise.reject(new Error(UNREADABLE)));

/** A file that has vanished can have the size 0, and a slice of it would then be readable. */
export const checkReadable = (file) => read(file.size ? file.slice(0, 1) : file);

/** Returns the hash of a list of texts and blobs. */
export async function digestOf(parts) {
  const hash = await crypto.subtle.digest("SHA-256", await read(new Blob(parts)));
  return btoa(String.fromCharCode(...new Uint8Array(hash)));
}

/** Extends a prefix by whole blocks until it reaches `end`. The hashes are chained, as browsers cannot stream one. */
export async function extended({ length, digest }, file, end, signal) {
  while (length < Math.min(end, file.size)) {
    digest = await digestOf([digest, file.slice(length, length + BLOCK_BYTES)]);
    length += BLOCK_BYTES;
    signal.throwIfAborted();
  }
  return { length, digest };
}

/** Compares two files of the same size. A file that cannot be read equals no other. */
export async function haveSameContent(files, signal) {
  try {
    const [one, other] = await Promise.all(files.map((file) => extended(EMPTY_PREFIX, file, file.size, signal)));
    return one.digest === other.digest;
  } catch {
    return false;
  }
}

/**
 * The `fileReader` for tus-js-client. A browser notices that a file has changed only when it opens the file, so a
 * request can carry parts of two versions. The last request, which publishes the file, is therefore sent from memory,
 * and only if the file is still unchanged. A long remainder keeps back one byte for it.
 */
export const fileReader = {
  openFile: async (file) => ({
    size: file.size,
    async slice(start, end) {
      const isLong = file.size - start > BLOCK_BYTES;
      if (isLong) return { value: file.slice(start, Math.min(end, file.size - 1)), done: false };
      // A Blob would occupy the browser's limited blob storage until it is collected.
      const value = Object.assign(await read(file.slice(start)), { size: file.size - start });
      await checkReadable(file);
      return { value, done: true };
    },
    close() {},
  }),
};
