// Runs the uploads, a few at a time, and shows them in a panel that outlasts the views.

import {ApiError, explain, has_code, new_action} from "./api.js";
import {undo_offer} from "./changes.js";
import {by_id, el, escaped, fill, user_text} from "./dom.js";
import {MOST_FILES, too_many_files} from "./dropped_files.js";
import {icon} from "./icons.js";
import {current_route, name_of, refresh, url_of} from "./routes.js";
import {load_session, may, may_replace, may_undo, replacement_obstacle, undo_outlook} from "./session.js";
import {count, plural, size} from "./status_page.js";
import {reporting, toast} from "./toast.js";
import {token} from "./token.js";
import {discard, send} from "./upload_transfer.js";
import {button, link_button} from "./widgets.js";

const CONCURRENT_FILES = 3;
// The panel names this many of the files that failed or exist already.
const NAMED_FILES = 4;

/** @typedef {import("./upload_transfer.js").Transfer & {path: string, versioning: string | null, problem?: string, lacks_space?: boolean,
 *   existing?: string | null}} Item `existing` is the contents that the question is about. */

/** @type {Item[]} In reverse order. */
let waiting = [];
/** @type {Map<AbortController, Promise<void>>} */
const running = new Map();
/** @type {Record<"existing" | "failed", Item[]>} The files that await the user's decision. */
const held = {existing: [], failed: []};
const NO_PROGRESS = {files: 0, bytes: 0, stored_files: 0, has_directories: false, sent_bytes: 0, dropped_files: 0};
let totals = {...NO_PROGRESS};
/** @type {Map<string, string>} The directory of each action that has stored a file since the panel was idle. */
const stored_actions = new Map();

const summary = el("b"), amount = el("small"), bar = el("progress", {ariaLabel: "All uploads"}), rows = el("ul");
const active = el("div", {}, el("div.pair", {}, summary, button({label: "Cancel all", tone: "quiet", run: cancel_uploads})), bar, amount, rows);
const questions = {existing: el("div", {role: "alert"}), failed: el("div", {role: "alert"})};
by_id("uploads").append(active, questions.existing, questions.failed);

/** @type {() => boolean} */
export const is_uploading = () => running.size > 0;

addEventListener("beforeunload", event => { if (is_uploading() && token.get() !== null) event.preventDefault(); });

function show_progress() {
  active.hidden = running.size === 0;
  by_id("uploads").hidden = running.size + held.existing.length + held.failed.length === 0;
  fill(summary, `Uploading ${plural(totals.files, "file")}`);
  fill(amount, `${size(totals.sent_bytes)} of ${size(totals.bytes)}, ${count(totals.stored_files)} done`);
  bar.value = totals.bytes > 0 ? totals.sent_bytes / totals.bytes : 0;
}

/** @type {(kind: "existing" | "failed") => void} */
function show_question(kind) {
  const items = held[kind], is_existing = kind === "existing";
  const is_repeatable = !is_existing || items.some(item => may_replace(item.key));
  /** @type {(is_repeated: boolean) => void} */
  const decide = is_repeated => {
    const decided = items.splice(0);
    show_question(kind);
    if (is_repeated) enqueue(decided.map(item => ({...item, replace: item.existing ?? null, problem: undefined})));
    else for (const item of decided) discard(item);
  };
  show_progress();
  if (items.length === 0) {
    fill(questions[kind]);
    return;
  }
  const names = items.slice(0, NAMED_FILES).map(({key, problem}) => el("li", {}, user_text(key), problem && el("small", {}, problem)));
  const outlook = undo_outlook(items.every(item => item.versioning === "enabled") ? "enabled" : null, items.every(item => may_undo(item.path)));
  fill(questions[kind],
    is_existing ? el("b", {}, `${plural(items.length, "file exists", "files exist")} already`) : el("b.bad", {}, `${plural(items.length, "upload")} failed`),
    el("ul", {}, ...names, items.length > names.length && el("li.soft", {}, `and ${count(items.length - names.length)} more`)),
    is_existing && (is_repeatable ? el(outlook.is_certain ? "small" : "small.bad", {}, outlook.text) : el("small", {}, replacement_obstacle())),
    el("div.tools", {}, items.some(item => item.lacks_space) && link_button("Unfinished uploads", url_of("uploads")),
      button({label: is_existing ? "Skip" : "Dismiss", run: () => decide(false)}),
      is_repeatable && button({label: is_existing ? "Replace" : "Try again", tone: "primary", run: () => decide(true)})));
}

/** @type {(item: Item, cancel: AbortController) => Promise<void>} */
async function run(item, cancel) {
  const bytes = item.file?.size ?? 0, percent = el("small", {}, "0 %"), delay = el("small.warn", {role: "status"});
  const row = el("li.transfer", {}, user_text(name_of(item.key)), percent,
    el("button.quiet.square", {type: "button", ariaLabel: `Cancel ${escaped(item.key)}`, onclick: () => cancel.abort()}, icon("close")), delay);
  rows.append(row);
  let sent = 0;
  try {
    await send(item, {
      signal: cancel.signal,
      progress: now_sent => {
        totals.sent_bytes += now_sent - sent;
        sent = now_sent;
        fill(percent, `${Math.floor(100 * sent / Math.max(1, bytes))} %`);
        fill(delay);
        show_progress();
      },
      waiting: why => fill(delay, `Paused, and continues by itself. ${why.split(/[.;] /)[0].replace(/\.$/, "")}.`),
    });
    stored_actions.set(item.action, item.path);
    totals.stored_files += 1;
    totals.has_directories ||= item.file === null;
  } catch (error) {
    totals.files -= 1;
    totals.dropped_files += 1;
    totals.bytes -= bytes;
    totals.sent_bytes -= sent;
    if (error === cancel.signal.reason) return;
    const kind = has_code(error, "exists") ? "existing" : "failed";
    // The question says whether replacing can be undone, which needs the present settings.
    if (kind === "existing" && held.existing.length === 0) await reporting(load_session)();
    held[kind].push(kind === "existing" && error instanceof ApiError ? {...item, existing: error.blob}
      : {...item, problem: explain(error), lacks_space: has_code(error, "no_space")});
    show_question(kind);
  } finally {
    row.remove();
  }
}

function advance() {
  while (running.size < CONCURRENT_FILES) {
    const item = waiting.pop(), cancel = new AbortController();
    if (!item) break;
    running.set(cancel, run(item, cancel).then(() => { running.delete(cancel); advance(); }));
  }
  if (running.size === 0) {
    if (totals.stored_files > 0) {
      const [[action, path]] = stored_actions, all = totals.stored_files + totals.dropped_files;
      toast([`Uploaded ${totals.dropped_files > 0 ? `${count(totals.stored_files)} of ` : ""}${plural(all, totals.has_directories ? "item" : "file")}.`],
        stored_actions.size === 1 && may("delete", path) && undo_offer(path, action, true));
      if (current_route().name === "files") refresh();
    }
    totals = {...NO_PROGRESS};
    stored_actions.clear();
  }
  show_progress();
}

/** @type {(items: Item[]) => void} */
function enqueue(items) {
  waiting = items.toReversed().concat(waiting);
  totals.files += items.length;
  totals.bytes += items.reduce((bytes, item) => bytes + (item.file?.size ?? 0), 0);
  advance();
}

/** @type {(path: string, sources: import("./dropped_files.js").Source[], listing: import("./listing.js").Listing) => void} Uploads as one change. */
export function upload(path, sources, {versioning, has_marker}) {
  if (sources.length + waiting.length + held.existing.length + held.failed.length > MOST_FILES) throw too_many_files();
  const action = new_action(), directories = new Set(has_marker ? [path] : []);
  enqueue(sources.map(({name, ...source}) => ({key: path + name, ...source, replace: null, action, directories, path, versioning})));
}

/** @type {() => Promise<void>} Returns once the gateway has removed the unfinished uploads. Finished files stay. */
async function cancel_uploads() {
  const dropped = waiting.splice(0);
  totals.dropped_files += dropped.length;
  for (const cancel of running.keys()) cancel.abort();
  await Promise.all([...running.values(), ...dropped.map(discard)]);
}

/** @type {() => Promise<void>} Also removes the parts of the failed uploads. */
export async function abandon_uploads() {
  await cancel_uploads();
  await Promise.all(held.failed.map(discard));
}
