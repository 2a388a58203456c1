// Uploads one file in parts. Nothing is visible in the cluster before the last request.

import {ApiError, call, explain, has_code, put_bytes} from "./api.js";

// The pauses before a part is sent again.
const RETRY_DELAYS_MS = [500, 2000, 5000, 15_000];

/** @typedef {{key: string, file: File | null, is_unreadable?: boolean, replace: boolean, action: string}} Transfer An empty directory has no file. */

/** @type {(ms: number, signal: AbortSignal) => Promise<unknown>} Ends early if `signal` aborts. */
const pause = (ms, signal) => new Promise(resolve => {
  signal.addEventListener("abort", resolve, {once: true});
  setTimeout(resolve, ms);
});

/** @type {(upload: string, part: number, bytes: Blob, signal: AbortSignal, progress: (bytes: number) => void) => Promise<void>} */
async function send_part(upload, part, bytes, signal, progress) {
  for (let attempt = 0; ; attempt += 1) {
    try {
      return await put_bytes("upload", {upload, part}, bytes, signal, progress);
    } catch (error) {
      if (!has_code(error, "unavailable") || attempt === RETRY_DELAYS_MS.length) throw error;
    }
    // The browser reports a file that it cannot read like a broken connection.
    await bytes.slice(0, 1).arrayBuffer().catch(() => {
      throw new ApiError("invalid", "The file was changed or removed on your computer. Upload it again.");
    });
    await pause(RETRY_DELAYS_MS[attempt], signal);
  }
}

/**
 * `signal` interrupts only the parts: the responses to the other requests say whether anything must be cleaned up.
 * @type {(transfer: Transfer, signal: AbortSignal, progress: (bytes: number) => void) => Promise<void>}
 */
export async function send({key, file, is_unreadable, replace, action}, signal, progress) {
  if (is_unreadable) throw new ApiError("invalid", "The browser cannot read this. Check its permissions, and that its name is UTF-8.");
  if (file === null) {
    await call("POST", "directory", {key}, {action}).catch(error => { if (!has_code(error, "exists")) throw error; });
    return;
  }
  const {upload, part_bytes, parts} =
    await call("POST", "upload", {key, size: file.size, replace, modified_ms: Math.max(0, file.lastModified)}, {action});
  // Otherwise the parts of a closed or reloaded page would count against the quotas until they expire.
  const remove = () => call("DELETE", "upload", {upload}, {keepalive: true})
    .catch(failure => console.warn(`An upload was not removed: ${explain(failure)}`));
  addEventListener("pagehide", remove);
  try {
    for (let part = 1; part <= parts; part += 1) {
      const start = (part - 1) * part_bytes;
      await send_part(upload, part, file.slice(start, start + part_bytes), signal, bytes => progress(start + bytes));
    }
    signal.throwIfAborted();
    await call("POST", "upload/complete", {upload}, {action}).catch(error => {
      throw has_code(error, "unavailable") ? new ApiError("unavailable", `${explain(error)} The file may have been stored.`) : error;
    });
  } catch (error) {
    // The user needs the first error. The gateway expires an upload that cannot be removed now.
    await remove();
    throw error;
  } finally {
    removeEventListener("pagehide", remove);
  }
}
