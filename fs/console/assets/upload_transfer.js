// Uploads one file in parts. Nothing is visible in the cluster before the last request.

import {ApiError, call, explain, has_code, put_bytes} from "./api.js";

// The pauses before a request is sent again. The last one repeats.
const RETRY_DELAYS_MS = [500, 2000, 5000];
// After an outage of this length, the user decides whether to continue.
const OUTAGE_LIMIT_MS = 300_000;

/**
 * @typedef {object} Begun An upload that the cluster keeps.
 * @property {string} upload
 * @property {number} part_bytes
 * @property {number} parts
 * @property {string | null} inside The innermost directory that the file needs.
 * @property {number} stored_parts
 * @property {boolean} may_be_complete Whether the response to a completion was lost.
 */
/**
 * @typedef {{key: string, file: File | null, is_unreadable?: boolean, replace: boolean, action: string, begun?: Begun,
 *   directories: Set<string>}} Transfer An empty directory has no file. The transfers of an action share the `directories`
 *   that they have seen, so that none of them creates a renamed one again.
 */
/** @typedef {{signal: AbortSignal, progress: (bytes: number) => void, waiting: (why: string) => void}} Watcher */

/** @type {Set<Begun>} */
const unfinished = new Set();

/** @type {(ms: number, signal: AbortSignal) => Promise<void>} Ends early if `signal` aborts. */
const pause = (ms, signal) => new Promise(resolve => {
  const end = () => { signal.removeEventListener("abort", end); resolve(); };
  signal.addEventListener("abort", end);
  setTimeout(end, signal.aborted ? 0 : ms);
});

/** @type {(request: () => Promise<any>, watcher: Omit<Watcher, "progress">) => Promise<any>} Repeats `request` during an outage. */
async function patiently(request, {signal, waiting}) {
  for (let attempt = 0, waited_ms = 0; ; attempt += 1) {
    try {
      return await request();
    } catch (error) {
      if (!has_code(error, "unavailable") || waited_ms >= OUTAGE_LIMIT_MS) throw error;
      waiting(explain(error));
    }
    const delay_ms = RETRY_DELAYS_MS[Math.min(attempt, RETRY_DELAYS_MS.length - 1)];
    waited_ms += delay_ms;
    await pause(delay_ms, signal);
    signal.throwIfAborted();
  }
}

/** @type {(begun: Begun) => Promise<unknown>} */
const remove = ({upload}) => call("DELETE", "upload", {upload}, {keepalive: true});

/** @type {(error: unknown) => void} Such an upload stays in the list of the unfinished ones, and expires. */
const log_leftover = error => console.warn(`An upload was not removed: ${explain(error)}`);

// Otherwise the parts of a closed or reloaded page would count against the quotas until they expire.
addEventListener("pagehide", () => { for (const begun of unfinished) remove(begun).catch(log_leftover); });

/** @type {(transfer: Transfer) => Promise<void>} Removes the stored parts. During an outage, it continues in the background. */
export async function discard(transfer) {
  const {begun} = transfer;
  if (!begun) return;
  transfer.begun = undefined;
  await new Promise(resolve => {
    patiently(() => remove(begun), {signal: new AbortController().signal, waiting: resolve})
      .catch(log_leftover).then(() => resolve(unfinished.delete(begun)));
  });
}

/** @type {(begun: Begun, file: File, watcher: Watcher) => Promise<void>} */
async function send_next_part({upload, part_bytes, stored_parts}, file, {signal, progress}) {
  const start = stored_parts * part_bytes, bytes = file.slice(start, start + part_bytes);
  try {
    await put_bytes("upload", {upload, part: stored_parts + 1}, bytes, signal, sent => progress(start + sent));
  } catch (error) {
    signal.throwIfAborted();
    // The browser reports a file that it cannot read like a broken connection.
    await bytes.slice(0, 1).arrayBuffer().catch(() => {
      throw new ApiError("invalid", "The file was changed or removed on your computer. Upload it again.");
    });
    throw error;
  }
}

/** @type {(begun: Begun, action: string) => Promise<void>} */
async function complete(begun, action) {
  try {
    await call("POST", "upload/complete", {upload: begun.upload}, {action});
  } catch (error) {
    begun.may_be_complete ||= has_code(error, "unavailable");
    const is_open = begun.may_be_complete && error instanceof ApiError;
    throw is_open ? new ApiError(error.code, `${explain(error)} The file may have been stored.`) : error;
  }
}

/**
 * Sends what `transfer` still lacks. After a failure that says nothing about the file, it keeps its parts for the next
 * call, or for `discard`. The signal interrupts only parts and pauses: the responses to the other requests say whether
 * anything must be cleaned up.
 * @type {(transfer: Transfer, watcher: Watcher) => Promise<void>}
 */
export async function send(transfer, watcher) {
  const {key, file, is_unreadable, replace, action, directories} = transfer;
  const inside = [...directories].filter(directory => key.startsWith(directory)).sort().at(-1) ?? null;
  if (is_unreadable) throw new ApiError("invalid", "The browser cannot read this. Check its permissions, and that its name is UTF-8.");
  if (file === null) {
    await patiently(() => call("POST", "directory", {key, inside}, {action}), watcher)
      .catch(error => { if (!has_code(error, "exists")) throw error; });
    return;
  }
  const facts = {key, size: file.size, replace, inside, modified_ms: Math.max(0, file.lastModified), content_type: file.type || null};
  /** @type {Begun} */
  const begun = transfer.begun
    ?? {...await patiently(() => call("POST", "upload", facts, {action}), watcher), stored_parts: 0, may_be_complete: false};
  transfer.begun = begun;
  if (begun.inside) directories.add(begun.inside);
  unfinished.add(begun);
  try {
    for (; begun.stored_parts < begun.parts; begun.stored_parts += 1) {
      await patiently(() => send_next_part(begun, file, watcher), watcher);
    }
    watcher.signal.throwIfAborted();
    await patiently(() => complete(begun, action), watcher);
    unfinished.delete(begun);
  } catch (error) {
    if (!has_code(error, "unavailable", "proxy", "signed_out")) await discard(transfer);
    throw error;
  }
}
