// Searches the names below a directory, and sums its files. The gateway reads one page for each request.

import {call, explain} from "./api.js";
import {el, fill, user_text} from "./dom.js";
import {entry_table} from "./entry_table.js";
import {icon} from "./icons.js";
import {comparison} from "./listing.js";
import {is_directory, name_of, parent_of, url_of, url_of_key} from "./routes.js";
import {entry_actions} from "./selection_actions.js";
import {may, session} from "./session.js";
import {count, plural, size} from "./status_page.js";
import {badge, button, empty_state, row_menu, when} from "./widgets.js";

// A search pauses after about this many further results.
const RESULTS_STEP = 200;

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./listing.js").Position} Position */
/** @typedef {import("./file_actions.js").Entry} Match */
/** @typedef {import("./file_actions.js").Place} Place */
/** @typedef {{found: Match[], examined: number, next: {after: string, previous: string | null} | null, has_gaps: boolean}} Page */

/** @type {(path: string) => string[]} Returns the starts of the keys below `path` that the access key may list. */
function listable_starts(path) {
  if (may("list", path)) return [path];
  const starts = [...new Set(session.grants.filter(({prefix, list}) => list && prefix.startsWith(path)).map(({prefix}) => prefix))];
  return starts.filter(start => !start.startsWith(".s3/") && !starts.some(other => other !== start && start.startsWith(other))).sort();
}

/** @type {(path: string) => boolean} */
export const may_search_deleted = path => listable_starts(path).some(start => may("read", start));

/** @type {(match: Match, position: Position, place: Place) => Part[][]} */
function row(match, {path, at, when: label}, place) {
  const {key, size: bytes, modified_ms, kind, deleted_ms} = match, moment = {at, when: label}, parent = parent_of(key);
  // A deleted file's page lists its versions.
  const href = deleted_ms && is_directory(key) ? url_of("deleted", {path: key}) : url_of_key(key, moment);
  const parts = [icon(is_directory(key) ? "directory" : kind === "symlink" ? "link" : "file"),
    el("span", {}, user_text(name_of(key).replace(/(?<=.)\/$/s, "")), deleted_ms ? " " : null, deleted_ms ? badge("deleted", "bad") : null)];
  return [
    [is_directory(key) || may("read", key) ? el("a", {href}, ...parts) : el("span.named", {}, ...parts),
    parent !== path && el("small", {}, "in ", deleted_ms ? user_text(parent.slice(path.length)) : el("a", {href: url_of_key(parent, moment)}, user_text(parent.slice(path.length))))],
    [typeof bytes === "number" && size(bytes)],
    [when(deleted_ms ?? modified_ms ?? null)],
    [row_menu(name_of(key), entry_actions(match, place))],
  ];
}

/** @type {(position: Position, directory: Place, text: string, includes_deleted: boolean, signal: AbortSignal) => Part[]} Fills in as pages arrive. */
export function search_results(position, directory, text, includes_deleted, signal) {
  const {path, at} = position, status = el("div.pair.progress", {role: "status"}), results = el("div");
  const starts = listable_starts(path), readable = includes_deleted && !at ? starts.filter(start => may("read", start)) : [];
  /** @type {{prefix: string, among?: string, after?: string, previous?: string | null}[]} The next request of each listing. */
  const pending = [...starts.map(prefix => ({prefix})), ...["history", "versions"].flatMap(among => readable.map(prefix => ({prefix, among})))];
  /** @type {Map<string, Match>} */
  const matches = new Map();
  // A keyboard types "é" as one character, but files from macOS often have it as two.
  const alternative = [text.normalize("NFC"), text.normalize("NFD")].find(form => form !== text);
  const place = {...directory, is_search: true}, chosen = new Set();
  let examined = 0, has_gaps = false, {sort} = position;

  function show_matches() {
    /** @type {import("./entry_table.js").Order["link"]} Sorting must not repeat the search. */
    const link = wanted => {
      const href = url_of("files", {...position, sort: wanted, search: text, deleted: includes_deleted});
      return {href, onclick: event => {
        event.preventDefault();
        sort = wanted;
        history.replaceState(history.state, "", href);
        show_matches();
        for (const heading of results.querySelectorAll("a")) if (heading.matches(".ascending, .descending")) heading.focus();
      }};
    };
    const entries = [...matches.values()].sort(comparison(sort));
    fill(results, ...entry_table({kind: "entries found", entries, cells: match => row(match, position, place), order: {sort, link}, chosen}, place));
  }

  /** @type {(text: string, offer?: Part) => void} */
  const report = (text, offer) => fill(status, el("span.soft", {}, text), offer);

  async function read_page() {
    /** @type {Page} */
    const page = await call("GET", "search", {...pending[0], text, alternative, at}, {signal});
    const found = page.found.filter(({key}) => key !== path && !matches.has(key));
    for (const match of found) matches.set(match.key, match);
    examined += page.examined;
    has_gaps ||= page.has_gaps;
    if (page.next) Object.assign(pending[0], page.next);
    else pending.shift();
    if (found.length > 0) show_matches();
  }

  async function run() {
    const wanted = matches.size + RESULTS_STEP;
    try {
      while (pending.length > 0 && matches.size < wanted) {
        report(`Searching… ${plural(matches.size, "result")} among ${count(examined)} names so far.`);
        await read_page();
      }
    } catch (error) {
      if (!signal.aborted) report(`The search is incomplete. ${explain(error)}`, button({label: "Try again", run}));
      return;
    }
    const doubts = (may("list", path) ? "" : " Only the directories that your access key can list were searched.")
      + (has_gaps ? " The history no longer has every change, so some files may be missing." : "");
    if (pending.length > 0) report(`The first ${plural(matches.size, "result")}.${doubts}`, button({label: "Find more", run}));
    else if (matches.size > 0) report(`${plural(matches.size, "result")}.${doubts}`);
    else {
      fill(status);
      fill(results, empty_state("search", "No name contains this", `The search covers the names in this directory and below it, in any letter case${text.includes("/") ? "; a name has no slash" : ""}.${doubts}`));
    }
  }

  run();
  return [status, results];
}

/** @type {(prefix: string, at: string | null, show: (...parts: Part[]) => void, signal: AbortSignal) => Promise<void>} */
export async function measure(prefix, at, show, signal) {
  let files = 0, bytes = 0, after = null, has_gaps = false;
  try {
    do {
      show(files === 0 ? "Counting…" : `over ${size(bytes)}…`);
      /** @type {{files: number, bytes: number, next: string | null, has_gaps: boolean}} */
      const page = await call("GET", "size", {prefix, at, after}, {signal});
      [files, bytes, after] = [files + page.files, bytes + page.bytes, page.next];
      has_gaps ||= page.has_gaps;
    } while (after !== null);
    show(size(bytes), " ", el("small", {}, `in ${plural(files, "file")}`, has_gaps && " (inexact: the history no longer has every change)"));
  } catch (error) {
    show();
    if (!signal.aborted) throw error;
  }
}
