// The signed-in access key. Its rights only select the buttons to show; the masters check each action.

import {call} from "./api.js";
import {time} from "./status_page.js";
import {token} from "./token.js";

/** @typedef {"read" | "list" | "write" | "delete" | "publish" | "manage_versions"} Right */
/** @typedef {{prefix: string} & Partial<Record<Right, boolean>>} Grant */
/**
 * @typedef {{id: string, name: string, administrator: boolean, grants: Grant[], now_ms: number, version: string,
 *   history_ms: number, history_oldest_ms: number | null, history_short: boolean, write_once: boolean}} Session
 */

/** @type {Session} Valid whenever a view is shown. */
export let session;
let clock_offset_ms = 0;

/** @type {() => Promise<void>} */
export async function load_session() {
  session = await call("GET", "session");
  clock_offset_ms = session.now_ms - Date.now();
}

/** @type {(id: string, secret: string) => Promise<void>} `id` may also be the name of the access key. */
export async function sign_in(id, secret) {
  token.set((await call("POST", "session", {id, secret})).token);
}

/** @type {() => number} Returns the time by the cluster's clock, which may differ from the browser's. */
export const now_ms = () => Date.now() + clock_offset_ms;

/** @type {(right: Right, key: string) => boolean} */
export const may = (right, key) =>
  session.administrator || session.grants.some(grant => grant[right] && key.startsWith(grant.prefix));

/** @type {(right: Right, path: string) => boolean} Returns whether the right covers `path` or any key that starts with it. */
export const may_somewhere = (right, path) => may(right, path) || session.grants.some(grant => grant[right] && grant.prefix.startsWith(path));

/** @type {(key: string) => boolean} */
export const may_replace = key => may("write", key) && may("delete", key) && !session.write_once;

/** @type {() => string} Says why `may_replace` is false. */
export const replacement_obstacle = () =>
  session.write_once ? "This cluster replaces no files (overwrite = worm)." : "Your access key cannot replace files here: that needs the right to delete.";

/** @type {(path: string) => string | undefined} Returns the first place in `path` whose history the access key may see. */
export const place_with_history = path =>
  [path, ...session.grants.map(({prefix}) => prefix)].find(prefix => prefix.startsWith(path) && may("list", prefix) && may("read", prefix));

/** @type {() => boolean} */
export const has_history = () => session.history_ms > 0 && session.history_oldest_ms !== null;

/** @type {(place: string) => boolean} Returns whether the access key can undo its deletions in a directory or of a file. */
export const may_undo = place => may("list", place) && may("read", place) && may("write", place);

/** @type {(versioning: string | null, is_allowed: boolean) => {is_certain: boolean, text: string}} Says whether a loss can be undone. */
export function undo_outlook(versioning, is_allowed) {
  if (versioning !== "enabled" && !has_history()) {
    return {is_certain: false, text: "This cannot be undone, because the history is off. Only snapshots and buckets with versioning keep earlier files."};
  }
  const who = is_allowed ? "You" : "Your access key cannot undo this: that needs the rights to list, read and write here. An administrator";
  const period = time(session.history_ms / 1000);
  if (versioning === "enabled") {
    return {is_certain: is_allowed, text: `${who} can ${has_history() ? "undo this" : "restore each file from its page"}: the bucket keeps earlier versions.`};
  }
  return session.history_short
    ? {is_certain: false, text: `${who} may be unable to undo this: space is short, so the history keeps less than ${period}.`}
    : {is_certain: is_allowed, text: `${who} can undo this for ${period}, unless space runs short.`};
}
