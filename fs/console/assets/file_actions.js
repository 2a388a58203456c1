// The actions on files and directories. Each names the contents that were shown, and fails if they have changed.

import {ApiError, call, explain, has_code, new_action, null_if_missing, sentence} from "./api.js";
import {undo_offer} from "./changes.js";
import {ask} from "./dialog.js";
import {el, fill, user_text} from "./dom.js";
import {common_parent, go, is_directory, name_of, parent_of, refresh, url_of_key} from "./routes.js";
import {load_session, may, may_replace, may_undo, replacement_obstacle, undo_outlook} from "./session.js";
import {plural} from "./status_page.js";
import {lasting_toast, toast} from "./toast.js";
import {choice, copy_field, date_text, field, text_input} from "./widgets.js";

// A deletion's dialog names this many of the selected entries.
const NAMED_ENTRIES = 6;
const VERSIONED_BUCKET = "A bucket with versioning is only emptied. It stays while it keeps the deleted files as versions.";
/** @type {[string, number][]} */
const LINK_LIFETIMES_S = [["15 minutes", 900], ["1 hour", 3600], ["1 day", 86_400], ["7 days", 604_800]];

/** @typedef {import("./widgets.js").Action} Action */
/**
 * @typedef {{key: string, blob?: string | null, size?: number | null, modified_ms?: number | null, kind?: string, deleted_ms?: number,
 *   at?: string | null}} Entry A file or a directory. A deleted file that a search has found has the point `at` of its last version.
 */
/**
 * @typedef {object} Place The circumstances in which an entry is shown.
 * @property {string | null} at The earlier state, or null for the present.
 * @property {string | null} versioning
 * @property {boolean} [is_search] Whether the entries are results of a search, and so in any directories.
 * @property {(key: string | null) => void} moved Runs after a rename, or with null after a deletion.
 */

/** @type {(versioning: string | null, place: string) => Promise<HTMLElement>} Loads the settings again, since they may have changed. */
export async function undo_notice(versioning, place) {
  await load_session();
  const {is_certain, text} = undo_outlook(versioning, may_undo(place));
  return el(is_certain ? "p.notice.safe" : "p.notice.bad", {}, text);
}

/** @type {(keys: string[]) => string} Returns the place whose undo covers the entries. The rights may begin at an entry. */
export const undo_place = keys => keys.length === 1 && !may_undo(parent_of(keys[0])) ? keys[0] : common_parent(keys);

/** @type {(key: string, blob?: string | null, at?: string | null) => Promise<void>} The browser writes straight to disk. */
export async function download(key, blob, at) {
  const {url} = await call("POST", "download", {key, blob, at});
  el("a", {href: url, download: ""}).click();
}

/** @type {(entry: Entry) => Promise<void>} */
async function share({key}) {
  const {share_obstacle} = await call("GET", "file", {key});
  if (share_obstacle) {
    await ask({title: "This file cannot be shared", body: [el("p", {}, sentence(share_obstacle))]});
    return;
  }
  const lifetime = choice(LINK_LIFETIMES_S, 86_400);
  let link = {url: "", expires_at_ms: 0, has_public_url: false};
  const is_created = await ask({
    title: "Share by link",
    body: [el("p", {}, "Anyone with the link can download ", user_text(name_of(key)), " without signing in."), field("The link expires after", lifetime)],
    confirm: "Create link",
    submit: async () => { link = await call("POST", "share", {key, expires_s: Number(lifetime.value)}); },
  });
  if (!is_created) return;
  const expiry = `It expires on ${date_text(link.expires_at_ms)}, or when your access key is disabled or rotated.`;
  const doubt = !link.has_public_url && new URL(link.url).hostname !== location.hostname
    && el("p.notice", {}, "Others may not reach the address in this link. Ask an administrator to set the gateway’s public_url.");
  await ask({title: "Your link is ready", body: [copy_field("Link", link.url), el("p.soft", {}, expiry), doubt]});
}

/** @type {(text: string) => string} */
function without_final_slash(text) {
  const name = text.replace(/\/$/, "");
  if (name.split("/").some(part => ["", ".", ".."].includes(part))) {
    throw new ApiError("invalid", "A mount cannot show this name. Enter one without an empty part, “.” or “..”.");
  }
  return name;
}

/** @type {(from: string, to: string) => string} Returns the deepest directory that contains both, or that of `from` if the access key may not list it. */
export function common_directory(from, to) {
  let directory = parent_of(from);
  while (!to.startsWith(directory)) directory = parent_of(directory);
  return may("list", directory) ? directory : parent_of(from);
}

/** @type {(entry: Entry, place: Place) => Promise<void>} */
async function rename({key, blob}, place) {
  const slash = is_directory(key) ? "/" : "", old_name = name_of(key).slice(0, name_of(key).length - slash.length);
  const input = text_input({value: old_name, required: true});
  input.setSelectionRange(0, slash || old_name.lastIndexOf(".") < 1 ? old_name.length : old_name.lastIndexOf("."));
  const action = new_action();
  let to = key;
  const is_done = await ask({
    title: slash ? "Rename directory" : "Rename file",
    body: [field("New name", input, "To move it, enter a path: archive/old starts here, and /archive/old at the top.")],
    confirm: "Rename",
    submit: async () => {
      const start = input.value.startsWith("/") ? "" : parent_of(key);
      // As with `mv`, a final slash names the directory that the file moves into.
      const path = !slash && input.value.endsWith("/") ? input.value + old_name : input.value;
      to = start + without_final_slash(path.replace(/^\//, "")) + slash;
      if (to !== key) await call("POST", "rename", {from: key, to, blob}, {action});
    },
  });
  if (!is_done || to === key) return;
  toast(["Renamed to ", user_text(parent_of(to) === parent_of(key) ? name_of(to) : to), "."], undo_offer(common_directory(key, to), action));
  place.moved(to);
}

/** @type {(entries: Entry[]) => Promise<boolean[]>} Returns for each entry whether it is a bucket that keeps versions. */
const keeps_versions = entries => Promise.all(entries.map(async ({key}) => is_directory(key) && parent_of(key) === "" && may("list", key)
  && (await call("GET", "files", {prefix: key, limit: 1})).versioning === "enabled"));

/** @type {(entries: Entry[], place: Place) => Promise<void>} Deletes entries as one change. */
export async function remove(entries, place) {
  const action = new_action(), progress = el("p.soft", {role: "status"}), pending = [...entries];
  const directory = common_parent(entries.map(({key}) => key));
  const names = entries.slice(0, NAMED_ENTRIES).map(({key}) =>
    el("li", {}, user_text(key.slice(directory.length)), is_directory(key) && el("span.soft", {}, " and everything in it")));
  const rest = entries.length > names.length && el("li.soft", {}, `and ${entries.length - names.length} more`);
  const scope = undo_place(entries.map(({key}) => key)), versioned = await keeps_versions(entries);
  let deleted = 0, is_started = false, is_unknown = false, problem = "";
  await ask({
    title: entries.length > 1 ? `Delete ${entries.length} items?` : is_directory(entries[0].key) ? "Delete this directory?" : "Delete this file?",
    body: [el("ul.names", {}, ...names, rest), versioned.some(Boolean) && el("p.notice", {}, VERSIONED_BUCKET),
      await undo_notice(versioned.every(Boolean) ? "enabled" : place.versioning, scope), progress],
    confirm: "Delete",
    is_dangerous: true,
    submit: async closed => {
      while (pending.length > 0 && !closed.aborted) {
        const [{key, blob}] = pending;
        const round = await call("POST", "delete", {key, blob}, {action}).catch(error => {
          // A directory without a marker is gone with the last keys of the previous round.
          if (is_started && !blob && has_code(error, "not_found")) return {deleted: 0, done: true};
          deleted += error instanceof ApiError ? error.deleted : 0;
          is_unknown ||= has_code(error, "unavailable");
          // An open question would look as if nothing had happened.
          if (deleted === 0 && !is_unknown) throw error;
          problem = explain(error);
          return null;
        });
        if (round === null) return;
        deleted += round.deleted;
        is_started = !round.done;
        if (round.done) pending.shift();
        fill(progress, `${plural(deleted, "item")} deleted so far. Cancel stops the deletion.`);
      }
    },
  });
  if (pending.length === 0) {
    toast(["Deleted ", entries.length === 1 ? user_text(name_of(entries[0].key)) : plural(deleted, "item"), "."], undo_offer(scope, action));
    place.moved(null);
  } else if (deleted > 0 || is_unknown) {
    const done = !is_unknown ? `Deleted ${plural(deleted, "item")}` : deleted > 0 ? `Deleted at least ${plural(deleted, "item")}` : "May have deleted files";
    lasting_toast([`${done}, and stopped at `, user_text(name_of(pending[0].key)), `. ${problem}`], undo_offer(scope, action));
    refresh();
  }
}

/** @type {() => HTMLElement} */
export const settings_notice = () => el("p.notice", {}, "This also restores S3 settings, which can make files public.");

/** @type {(key: string, at: string, versioning: string | null) => Promise<void>} Makes an earlier version current. */
export async function restore(key, at, versioning) {
  /** @type {Entry | null} */
  const current = await call("GET", "file", {key}).catch(null_if_missing);
  if (current && !may_replace(key)) {
    await ask({title: "This file exists", body: [el("p", {}, `${replacement_obstacle()} Download or copy the version instead.`)]});
    return;
  }
  // A version of an object returns without its ACL.
  const has_settings = !at.startsWith("object:") && (await call("POST", "revert/preview", {key, at, only_missing: false})).settings > 0;
  const effect = current ? ` replaces the current file, which was modified on ${date_text(current.modified_ms ?? 0)}.`
    : " returns under its former name.";
  const action = new_action();
  /** @type {string[]} */
  let warnings = [];
  const is_done = await ask({
    title: "Restore this version?",
    body: [el("p", {}, "This version of ", user_text(name_of(key)), effect), has_settings && settings_notice(),
      current && await undo_notice(versioning, undo_place([key]))],
    confirm: "Restore",
    submit: async () => { ({warnings} = await call("POST", "restore", {key, at, blob: current?.blob ?? null}, {action})); },
  });
  if (!is_done) return;
  (warnings.length > 0 ? lasting_toast : toast)(["Restored ", user_text(name_of(key)), ".", ...warnings.map(text => ` ${sentence(text)}`)],
    current && undo_offer(undo_place([key]), action));
  go(url_of_key(key));
}

/** @type {(parent: string) => Promise<void>} */
export async function create_directory(parent) {
  const input = text_input({required: true});
  const submit = () => call("POST", "directory", {key: `${parent}${without_final_slash(input.value)}/`});
  if (await ask({title: "New directory", body: [field("Name", input)], confirm: "Create", submit})) refresh();
}

/** @type {(entry: Entry, place: Place) => Action[]} Returns the actions that apply and that the access key's rights allow. */
export function actions_for(entry, place) {
  const {key, blob} = entry, {at} = place, is_file = !is_directory(key), is_readable = is_file && may("read", key);
  /** @type {(Action | false)[]} */
  const actions = [
    is_readable && {label: "Download", icon: "download", run: () => download(key, blob, at)},
    is_readable && at !== null && may("write", key) && {label: "Restore", icon: "undo", run: () => restore(key, at, place.versioning)},
    is_readable && at === null && {label: "Share", icon: "link", run: () => share(entry)},
    at === null && may("read", key) && may("delete", key) && may("write", key) && {label: "Rename", icon: "rename", run: () => rename(entry, place)},
    at === null && may("delete", key) && (is_file || may("list", key)) && {label: "Delete", icon: "trash", tone: "danger", run: () => remove([entry], place)},
  ];
  return actions.filter(action => action !== false);
}
