// Sends the requests to the gateway. The token is in a header.

import {token} from "./token.js";

// A part that makes no progress for this long is sent again. A broken connection need not report an error.
const STALL_LIMIT_MS = 120_000;

/** @typedef {Record<string, unknown>} Fields */
/** @typedef {{signal?: AbortSignal, action?: string, keepalive?: boolean}} Options `action` joins requests into one change. */

export class ApiError extends Error {
  /** Whether the request has done a part of its work. */
  is_partial = false;
  /** @type {string | null} The contents of the file that an upload would replace. */
  blob = null;

  /** @param {string} code @param {string} message @param {number} deleted What the request has deleted before it failed. */
  constructor(code, message, deleted = 0) {
    super(message);
    this.code = code;
    this.deleted = deleted;
  }
}

/** @type {(error: unknown, ...codes: string[]) => boolean} */
export const has_code = (error, ...codes) => error instanceof ApiError && codes.includes(error.code);

/** @type {(error: unknown) => null} Turns a missing item into null, and passes other failures on. */
export function null_if_missing(error) {
  if (has_code(error, "not_found")) return null;
  throw error;
}

/** @type {(text: string) => string} Turns a message of the gateway into a sentence. */
export const sentence = text => text.replace(/^[a-z]+(?= )/, word => word[0].toUpperCase() + word.slice(1)).replace(/[^.]$/, "$&.");

/** @type {(error: unknown) => string} Returns a sentence for the user. Also logs errors that are faults of this code. */
export function explain(error) {
  if (!(error instanceof ApiError || error instanceof DOMException)) reportError(error);
  return sentence(error instanceof Error ? error.message : String(error));
}

/** @type {() => string} Returns a random number that identifies one action of the user. */
export function new_action() {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2));
  return `${(high >>> 12) * 2 ** 32 + low + 1}`;
}

/** @type {(fields: Fields) => string} Encodes a query string, without the absent fields. */
export function query_of(fields) {
  const present = Object.entries(fields).filter(([, value]) => value !== undefined && value !== null);
  const query = new URLSearchParams(present.map(([name, value]) => [name, `${value}`])).toString();
  return query && `?${query}`;
}

/** @type {() => ApiError} */
const unreachable = () => new ApiError("unavailable", "The gateway did not respond. Check your connection, and try again.");

/** @type {(status: number, text: string, sent_token: string | null) => any} Returns the body, or throws its error. */
function outcome(status, text, sent_token) {
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    const advice = status === 413 ? "Raise its limit for request bodies" : "Check that the gateway is running";
    throw new ApiError(status >= 502 ? "unavailable" : "proxy", `A proxy responded with status ${status}. ${advice}.`);
  }
  if (status === 200) return body;
  // A late response to an earlier token must not end the present session.
  if (body.error === "signed_out" && sent_token === token.get()) {
    token.forget();
    dispatchEvent(new Event("signed-out"));
  }
  const error = new ApiError(body.error, body.message ?? `The request failed with status ${status}.`, body.deleted);
  error.is_partial = body.is_partial === true;
  error.blob = body.blob ?? null;
  throw error;
}

/**
 * Sends `fields` in the query or as JSON, as the method requires. Fails with an `ApiError`.
 * @type {(method: "GET" | "POST" | "PUT" | "DELETE", route: string, fields?: Fields, options?: Options) => Promise<any>}
 */
export async function call(method, route, fields = {}, {signal, action, keepalive} = {}) {
  const has_body = method === "POST" || method === "PUT", sent_token = token.get(), headers = new Headers();
  if (sent_token) headers.set("Authorization", `Bearer ${sent_token}`);
  if (action) headers.set("Cairn-Action", action);
  if (has_body) headers.set("Content-Type", "application/json");
  const url = `api/${route}${has_body ? "" : query_of(fields)}`;
  let response, text;
  try {
    response = await fetch(url, {method, headers, signal, keepalive, body: has_body ? JSON.stringify(fields) : null});
    text = await response.text();
  } catch {
    if (signal?.reason?.name !== "TimeoutError") signal?.throwIfAborted();
    throw unreachable();
  }
  return outcome(response.status, text, sent_token);
}

/**
 * Sends a slice of a file, which the browser streams from disk. Only XMLHttpRequest reports the progress.
 * @type {(route: string, fields: Fields, body: Blob, progress: (bytes: number) => void, options: Options) => Promise<any>}
 */
export async function put_bytes(route, fields, body, progress, {signal, action}) {
  signal?.throwIfAborted();
  const request = new XMLHttpRequest(), sent_token = token.get(), abort = () => request.abort();
  request.open("PUT", `api/${route}${query_of(fields)}`);
  request.setRequestHeader("Authorization", `Bearer ${sent_token}`);
  if (action) request.setRequestHeader("Cairn-Action", action);
  let stall = setTimeout(abort, STALL_LIMIT_MS);
  request.upload.onprogress = event => {
    clearTimeout(stall);
    stall = setTimeout(abort, STALL_LIMIT_MS);
    progress(event.loaded);
  };
  signal?.addEventListener("abort", abort);
  await new Promise(resolve => {
    request.onloadend = resolve;
    request.send(body);
  });
  clearTimeout(stall);
  signal?.removeEventListener("abort", abort);
  signal?.throwIfAborted();
  if (request.status === 0) throw unreachable();
  return outcome(request.status, request.responseText, sent_token);
}
