// The actions on a directory, or on several entries.

import {ApiError, call, explain, has_code} from "./api.js";
import {Batch, entry_list, is_outcome_unknown, is_partly_done, PartlyDone, subject_of} from "./batch.js";
import {destination_picker} from "./destination.js";
import {ask} from "./dialog.js";
import {el, user_text} from "./dom.js";
import {actions_for, common_directory, download, remove} from "./file_actions.js";
import {restore_selection} from "./restore_selection.js";
import {common_parent, is_directory, name_of, parent_of} from "./routes.js";
import {may, session} from "./session.js";
import {plural} from "./status_page.js";
import {toast} from "./toast.js";
import {inexact_consent} from "./widgets.js";

// A copy beside its source tries this many names.
const COPY_NAMES = 20;
// The link of a ZIP has space for this many entries.
export const ZIP_ENTRIES = 200;
const INCOMPLETE_COPY = "The copy is incomplete. Close this dialog and undo it before you copy again.";

/** @typedef {import("./file_actions.js").Entry} Entry */
/** @typedef {import("./file_actions.js").Place} Place */
/** @typedef {import("./widgets.js").Action} Action */

/** @type {(entries: Entry[], place: Place) => Promise<void>} The browser writes straight to disk. */
async function download_selection(entries, {at, is_search}) {
  const [{key, blob}] = entries, directory = common_parent(entries.map(({key}) => key));
  if (entries.length === 1 && !is_directory(key)) return download(key, blob, at);
  /** @type {(inexact: boolean) => Promise<void>} */
  async function start(inexact) {
    const names = entries.map(({key}) => key.slice(directory.length));
    const {url, renamed} = await call("POST", "archive", {directory, names, at, inexact, found: is_search});
    el("a", {href: url, download: ""}).click();
    if (renamed > 0) toast([`The ZIP has other names for ${plural(renamed, "item")}, which could not be unpacked safely.`]);
  }
  await start(false).catch(async error => {
    if (!has_code(error, "inexact")) throw error;
    const body = [el("p.notice", {}, explain(error))];
    await ask({title: "Download with older or missing files?", body, confirm: "Download anyway", submit: () => start(true)});
  });
}

/** @type {(entries: Entry[], directory: string) => void} Fails unless the entries can be put into `directory`. */
function check_destination(entries, directory) {
  if (entries.some(({key}) => is_directory(key) && directory.startsWith(key))) {
    throw new ApiError("invalid", "A directory cannot go into itself. Choose another destination.");
  }
  if (!entries.every(({key}) => may("write", directory + name_of(key)))) {
    throw new ApiError("denied", "Your access key cannot write there. Choose another destination.");
  }
}

/** @type {(entries: Entry[]) => Promise<void>} */
async function move(entries) {
  const batch = new Batch(entries, "moved"), from = batch.directory;
  const destination = destination_picker(from, entries.map(({key}) => key));
  /** @type {Set<string>} A second attempt can have another destination. */
  const used = new Set();
  await ask({
    title: `Move ${subject_of(entries)}`,
    body: [entry_list(entries), ...destination.parts, batch.status],
    confirm: "Move",
    submit: closed => {
      const to = destination.value();
      if (batch.pending.every(({key}) => parent_of(key) === to)) throw new ApiError("invalid", "This is the present directory. Choose another destination.");
      check_destination(batch.pending, to);
      batch.pending = batch.pending.filter(({key}) => parent_of(key) !== to);
      return batch.run(async ({key, blob}) => {
        await call("POST", "rename", {from: key, to: to + name_of(key), blob}, {action: batch.action}).catch(error => {
          // This dialog has no field for another name.
          throw has_code(error, "exists") ? new ApiError("exists", "This name exists in the destination already; choose another destination.") : error;
        });
        used.add(to);
      }, closed).finally(destination.reload);
    },
  });
  const scope = [...used].reduce((shared, to) => common_directory(`${shared}file`, to), from);
  batch.report(scope, ...(used.size === 1 ? [" to ", user_text(`/${[...used][0]}`)] : []));
}

/** @type {(known: string, to: string) => string} Returns the directory that contains both, or else `to`. */
function widest_scope(known, to) {
  const shared = common_directory(`${known}file`, to);
  return to.startsWith(shared) ? shared : to;
}

/** @type {(name: string, number: number) => string} Returns `a.txt`, `a copy.txt`, `a copy 2.txt` and so on. */
const copy_name = (name, number) =>
  number === 0 ? name : name.replace(/(?<=.)(\.[^./]+|\/)?$/s, end => ` copy${number > 1 ? ` ${number}` : ""}${end}`);

/** @type {(entries: Entry[], at: string | null) => Promise<void>} */
async function copy(entries, at) {
  const batch = new Batch(entries, "copied"), from = batch.directory;
  const destination = destination_picker(from, entries.map(({key}) => key));
  /** @type {string[]} */
  const copies = [];
  /** @type {Set<string>} The copies that failed attempts may have left. */
  const leftovers = new Set();
  const inexact = inexact_consent();
  let scope = "";

  /** @type {(entry: Entry, directory: string, number?: number) => Promise<void>} */
  async function copy_one(entry, directory, number = 0) {
    const {key, blob} = entry, to = directory + copy_name(name_of(key), number);
    const outcome = await call("POST", "copy", {from: key, to, blob, at, inexact: inexact.box.checked}, {action: batch.action}).catch(error => {
      if (has_code(error, "inexact") && is_directory(key)) inexact.label.hidden = false;
      if (is_partly_done(error) || is_outcome_unknown(error)) leftovers.add(to);
      if (is_partly_done(error)) throw new PartlyDone(`${explain(error)} ${INCOMPLETE_COPY}`);
      if (has_code(error, "exists") && directory === parent_of(key) && number < COPY_NAMES && !leftovers.has(to)) return null;
      throw error;
    });
    if (outcome === null) return copy_one(entry, directory, number + 1);
    if (outcome.failed > 0) {
      leftovers.add(to);
      throw new PartlyDone(`${plural(outcome.failed, "file")} could not be copied, such as ${outcome.problems.at(-1)}. ${INCOMPLETE_COPY}`);
    }
    leftovers.delete(to);
    copies.push(to);
  }

  await ask({
    title: `Copy ${subject_of(entries)}`,
    body: [entry_list(entries), ...destination.parts, inexact.label, batch.status],
    confirm: "Copy",
    submit: closed => {
      const to = destination.value();
      check_destination(batch.pending, to);
      // The undo also removes the directories that the copy creates.
      scope = widest_scope(batch.done.length > 0 || batch.affected.size > 0 ? scope : from, to);
      // A present source has the first name itself.
      return batch.run(entry => copy_one(entry, to, to === parent_of(entry.key) && at === null ? 1 : 0), closed).finally(destination.reload);
    },
  });
  const directories = new Set(copies.map(parent_of));
  batch.report(scope, directories.size === 1 && " to ", directories.size === 1 && user_text(`/${copies.length === 1 ? copies[0] : [...directories][0]}`),
    leftovers.size > 0 && ". A failed attempt may have left ", leftovers.size > 0 && user_text([...leftovers].map(key => `/${key}`).join(", ")));
}

/** @type {(entries: Entry[]) => Entry[]} Omits the entries inside selected directories. */
const outermost = entries => entries.filter(({key}) => !entries.some(other => is_directory(other.key) && other.key !== key && key.startsWith(other.key)));

/** @type {(selected: Entry[], place: Place) => Action[]} Returns the actions that the access key's rights allow for all entries. */
export function selection_actions(selected, place) {
  const entries = outermost(selected);
  /** @type {(right: import("./session.js").Right) => boolean} */
  const all = right => entries.every(({key}) => may(right, key) && (!is_directory(key) || may("list", key)));
  const {at} = place, may_write = session.administrator || session.grants.some(grant => grant.write);
  /** @type {Action | false} */
  const restore = all("read") && all("write") && {label: "Restore", icon: "undo", run: () => restore_selection(entries, at, place.versioning)};
  if (entries.some(entry => entry.deleted_ms)) return restore && entries.every(entry => entry.deleted_ms) ? [restore] : [];
  // The gateway finds the selected results of a search by listing their common directory.
  const fits_zip = !place.is_search || entries.length === 1 || (entries.length <= ZIP_ENTRIES && may("list", common_parent(entries.map(({key}) => key))));
  /** @type {(Action | false)[]} */
  const actions = [
    all("read") && fits_zip && {label: "Download", icon: "download", run: () => download_selection(entries, place)},
    at !== null && restore,
    at === null && all("read") && all("delete") && may_write && {label: "Move", icon: "move", run: () => move(entries)},
    all("read") && may_write && {label: "Copy", icon: "copy", run: () => copy(entries, at)},
    at === null && all("delete") && {label: "Delete", icon: "trash", tone: "danger", run: () => remove(entries, place)},
  ];
  return actions.filter(action => action !== false);
}

/** @type {(entry: Entry, place: Place, ...others: (Action | false)[]) => Action[]} Returns all actions on one entry, the deletion last. */
export function entry_actions(entry, place, ...others) {
  const own = entry.deleted_ms ? [] : actions_for(entry, place);
  const shared = selection_actions([entry], place).filter(({label}) => own.every(action => action.label !== label));
  /** @type {(action: Action) => number} */
  const rank = ({label, tone}) => label === "Download" ? -1 : tone === "danger" ? 1 : 0;
  return [...own, ...shared, ...others.filter(action => action !== false)].sort((one, other) => rank(one) - rank(other));
}
