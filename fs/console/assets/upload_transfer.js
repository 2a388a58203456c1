// Uploads one file, whole or in parts. Nothing is visible in the cluster before the last request.

import {ApiError, call, explain, has_code, put_bytes} from "./api.js";

// The pauses before a request is sent again. The last one repeats.
const RETRY_DELAYS_MS = [500, 2000, 5000];
// After an outage of this length, the user decides whether to continue.
const OUTAGE_LIMIT_MS = 300_000;
// The gateway's limit for a file in one request.
const WHOLE_LIMIT_BYTES = 1 << 20;

/**
 * @typedef {object} Begun An upload that the cluster keeps.
 * @property {string} upload
 * @property {number} part_bytes
 * @property {number} parts
 * @property {string | null} inside The innermost directory that the file needs.
 * @property {number} stored_parts
 */
/**
 * @typedef {object} Transfer
 * @property {string} key
 * @property {File | null} file Null for an empty directory.
 * @property {boolean} [is_unreadable]
 * @property {string | null} replace The contents that the user has agreed to replace.
 * @property {string} action
 * @property {Set<string>} directories Those that the transfers of the action have seen, so that none of them creates a
 *   renamed one again.
 * @property {string} [id] Lets the gateway recognize a small file that it has stored already.
 * @property {Begun} [begun]
 * @property {boolean} [may_be_stored] Whether the response to the last request was lost.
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

/** @type {typeof put_bytes} */
const put_readable = (route, fields, bytes, progress, options) => put_bytes(route, fields, bytes, progress, options).catch(async error => {
  options.signal?.throwIfAborted();
  // The browser reports a file that it cannot read like a broken connection.
  await bytes.slice(0, 1).arrayBuffer().catch(() => {
    throw new ApiError("invalid", "The file was changed or removed on your computer. Upload it again.");
  });
  throw error;
});

/** @type {(begun: Begun, file: File, watcher: Watcher) => Promise<void>} */
function send_next_part({upload, part_bytes, stored_parts}, file, {signal, progress}) {
  const start = stored_parts * part_bytes;
  return put_readable("upload", {upload, part: stored_parts + 1}, file.slice(start, start + part_bytes), sent => progress(start + sent), {signal});
}

/** @type {(transfer: Transfer, request: () => Promise<{inside: string | null}>, watcher: Watcher) => Promise<void>} Sends the request that stores the file. */
async function store(transfer, request, watcher) {
  watcher.signal.throwIfAborted();
  const {inside} = await patiently(() => request().catch(error => {
    transfer.may_be_stored ||= has_code(error, "unavailable");
    const is_open = transfer.may_be_stored && error instanceof ApiError && error.code !== "exists";
    throw is_open ? new ApiError(error.code, `${explain(error)} The file may have been stored.`) : error;
  }), watcher);
  if (inside) transfer.directories.add(inside);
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
  const facts = {key, replace, inside, modified_ms: Math.max(0, file.lastModified), content_type: file.type || null};
  if (file.size <= WHOLE_LIMIT_BYTES) {
    transfer.id ??= [...crypto.getRandomValues(new Uint8Array(16))].map(byte => byte.toString(16).padStart(2, "0")).join("");
    return store(transfer, () => put_readable("file", {...facts, id: transfer.id}, file, watcher.progress, {action}), watcher);
  }
  /** @type {Begun} */
  const begun = transfer.begun
    ?? {...await patiently(() => call("POST", "upload", {...facts, size: file.size}, {action}), watcher), stored_parts: 0};
  transfer.begun = begun;
  if (begun.inside) directories.add(begun.inside);
  unfinished.add(begun);
  try {
    for (; begun.stored_parts < begun.parts; begun.stored_parts += 1) {
      await patiently(() => send_next_part(begun, file, watcher), watcher);
    }
    await store(transfer, () => call("POST", "upload/complete", {upload: begun.upload}, {action}), watcher);
    unfinished.delete(begun);
  } catch (error) {
    if (!has_code(error, "unavailable", "proxy", "signed_out")) await discard(transfer);
    throw error;
  }
}
