// Loads and describes the changes that `cairn undo` lists.

import {call, null_if_missing} from "./api.js";
import {el, user_text} from "./dom.js";
import {go, url_of, url_of_key} from "./routes.js";
import {has_history, may_somewhere, may_undo} from "./session.js";
import {count} from "./status_page.js";
import {badge, button} from "./widgets.js";

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {{host: string, user: string, program: string}} Origin */
/**
 * @typedef {{change: number, before: string, started_at: string, origin: Origin, path: string,
 *   counts: Record<string, number>, undone: boolean}} Change
 */
/** @typedef {{prefix: string, all: boolean}} Scope A change's number is valid only with the prefix that listed it. */

// The offer to undo looks for the change of its action among this many.
const SEARCHED_CHANGES = 20;
/** @type {Record<string, string>} */
const TONES = {deleted: "bad", overwritten: "warn", created: "good"};

/** @type {(scope: Scope, limit: number, signal?: AbortSignal) => Promise<Change[] | null>} Null if the history is off. */
export async function load_changes(scope, limit, signal) {
  /** @type {{changes: Change[]} | null} */
  const found = await call("GET", "changes", {...scope, limit}, {signal}).catch(null_if_missing);
  return found?.changes ?? null;
}

/** @type {(change: Change) => number} */
export const started_ms = change => Date.parse(change.started_at);

/** @type {(origin: Origin) => HTMLElement} */
export const who = ({user, program}) =>
  el("span.who", {}, el("b", {}, user_text(user || "unknown user")), " ", program && el("code", {}, user_text(program)));

/** @type {(change: Change) => Part[]} */
export const effects = ({counts}) => Object.entries(counts).filter(([, keys]) => keys > 0).map(([effect, keys]) =>
  badge(`${count(keys)} ${effect === "attributes" ? "with new attributes" : effect}`, TONES[effect]));

/** @type {(scope: Scope, more?: boolean) => string} The view drops one leading slash, so a key that has one gets another. */
export const changes_url = ({prefix, all}, more = false) => url_of("changes", {path: prefix.replace(/^\//, "//"), all, more});

/** @type {(scope: Scope, change: number) => string} */
export const undo_url = ({prefix, all}, change) => url_of("undo", {path: prefix, all, change});

/** @type {(scope: Scope, change: Change, link: (url: string) => Part) => Part} Returns `link` only if an undo can work. The preview checks each file. */
export function undo_link(scope, {change, path, counts, undone}, link) {
  const href = undo_url(scope, change), removes = counts.created > 0 || counts.overwritten > 0 || counts.moved > 0;
  if (undone) return el("a.badge", {href}, "undone");
  const writes = Object.entries(counts).some(([effect, keys]) => effect !== "created" && keys > 0);
  return (!removes || may_somewhere("delete", path)) && (!writes || may_somewhere("write", path)) && link(href);
}

/** @type {(prefix: string, action: string, all?: boolean) => Part} Opens the preview of the undo of `action`. `all` includes additions. */
export const undo_offer = (prefix, action, all = false) =>
  has_history() && may_undo(prefix) && button({label: "Undo", icon: "undo", run: async () => {
    const scope = {prefix, all}, {of_action} = await call("GET", "changes", {...scope, limit: SEARCHED_CHANGES, action});
    go(of_action === null ? changes_url(scope) : undo_url(scope, of_action));
  }});

/** @type {(key: string, change: Change) => string} Returns the URL of `key` as it was just before the change. */
export const before_url = (key, change) => url_of_key(key, {at: change.before, when: started_ms(change)});
