// Shows one page of a directory, now or at an earlier moment.

import {explain, has_code} from "./api.js";
import {before_url, changes_url, effects, load_changes, started_ms, undo_link, who} from "./changes.js";
import {el, fill, user_text} from "./dom.js";
import {accept_drops, pick_files} from "./dropped_files.js";
import {entry_table} from "./entry_table.js";
import {create_directory} from "./file_actions.js";
import {icon} from "./icons.js";
import {load_listing, position_of} from "./listing.js";
import {before_deletion} from "./restore_selection.js";
import {current_route, is_directory, name_of, refresh, url_of, url_of_key} from "./routes.js";
import {may_search_deleted, measure, search_results} from "./search.js";
import {entry_actions, selection_actions, ZIP_ENTRIES} from "./selection_actions.js";
import {has_history, may} from "./session.js";
import {count, size} from "./status_page.js";
import {listed_url} from "./stepper.js";
import {moment_of, past_banner, time_button} from "./time_travel.js";
import {upload} from "./upload_queue.js";
import {button, checkbox, empty_state, link_button, path_title, row_menu, text_input, view_head, when, with_menu} from "./widgets.js";

const RECENT_CHANGES = 5;
const TYPING_DELAY_MS = 250;
// The number of rows on a page of a sorted directory.
const PAGE_ENTRIES = ZIP_ENTRIES;

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./file_actions.js").Entry} Entry */
/** @typedef {import("./listing.js").Listing} Listing */
/** @typedef {import("./listing.js").Position} Position */

/** @type {(listing: Listing) => import("./file_actions.js").Place} */
const place_of = listing => ({at: listing.at, versioning: listing.versioning, moved: refresh});

/** @type {(position: Position, listing: Listing) => HTMLElement} */
function empty_listing({path, filter, at}, {partial, next, has_marker}) {
  if (next !== null) return empty_state("directory", "No files on this page", "Continue with the next page.");
  if (filter) return empty_state("directory", "No name starts with this", "This field matches the start of a name, and its case. The search matches any part.");
  if (partial) return empty_state("key", "Your access key cannot list this directory",
    may("write", path) ? "You can still drop files on this page to upload them." : "Ask an administrator for the right to list it.");
  if (at) return empty_state("clock", "Nothing was here at that time", "Choose another time, or return to now.");
  return empty_state("upload", path ? `This directory ${has_marker ? "is empty" : "does not exist"}` : "There are no files yet",
    may("write", path) ? "Drop files or directories on this page to upload them." : "Your access key cannot add files here.");
}

/** @type {(key: string, listing: Listing, output: HTMLElement, signal: AbortSignal) => import("./widgets.js").Action | false} */
const size_action = (key, {at}, output, signal) => key.endsWith("/") && may("list", key)
  && {label: "Show size", icon: "bucket", run: () => measure(key, at, (...parts) => fill(output, ...parts), signal)};

/** @type {(position: Position, listing: Listing, entries: Entry[], signal: AbortSignal) => Part[]} */
function listing_table(position, listing, entries, signal) {
  const place = place_of(listing), {at, when: label, sort} = position;
  /** @type {(entry: Entry) => Part[]} */
  const cells = entry => {
    const {key} = entry, name = name_of(key);
    const parts = [icon(is_directory(key) ? "directory" : entry.kind === "symlink" ? "link" : "file"), user_text(name.replace(/(?<=.)\/$/s, ""))];
    const href = is_directory(key) ? url_of("files", {path: key, at, when: label, sort}) : may("read", key) && listed_url(key, position);
    const bytes = el("span", {}, typeof entry.size === "number" && size(entry.size));
    return [
      href ? el("a", {href}, ...parts) : el("span.named", {}, ...parts),
      bytes,
      when(entry.modified_ms ?? null),
      row_menu(name, entry_actions(entry, place, size_action(key, listing, bytes, signal))),
    ];
  };
  /** @type {import("./entry_table.js").Order} */
  const order = {sort, link: wanted => ({href: url_of("files", {...position, sort: wanted})})};
  return entry_table({kind: "entries", entries, cells, order: listing.is_whole ? order : null, chosen: new Set()}, place);
}

/** @type {(position: Position, listing: Listing, signal: AbortSignal, wanted_page?: number) => Part[]} The pages of a sorted directory count from 1. */
function listing_parts(position, listing, signal, wanted_page = 1) {
  const all = [...listing.directories, ...listing.files], pages = Math.ceil(all.length / PAGE_ENTRIES);
  const page = Math.max(1, Math.min(wanted_page, pages)), entries = all.slice((page - 1) * PAGE_ENTRIES, page * PAGE_ENTRIES);
  return [
    !listing.is_whole && el("p.soft.order", {}, `Above ${count(listing.sorted_limit)} entries, a directory is not sorted: names are in the order of their bytes.`),
    listing.has_gaps && el("p.notice", {}, "The history no longer has every change, so some entries may be older or missing."),
    ...(all.length === 0 ? [empty_listing(position, listing)] : listing_table(position, listing, entries, signal)),
    listing.partial && all.length > 0 && el("p.soft", {}, "Only the directories that your access key can use are shown."),
    el("div.pages", {},
      position.after !== null && link_button("First page", url_of("files", {...position, after: null})),
      page > 1 && link_button("Previous page", url_of("files", {...position, page: page - 1})),
      listing.is_whole && pages > 1 && el("span.soft", {}, `${page} of ${pages}`),
      page < pages ? link_button("Next page", url_of("files", {...position, page: page + 1}))
        : listing.next !== null && link_button("Next page", url_of("files", {...position, after: listing.next}))),
  ];
}

/** @type {(path: string, listing: Listing, total: HTMLElement, signal: AbortSignal) => Part} The actions that leave the shown directory where it is. */
function directory_menu(path, listing, total, signal) {
  const exists = listing.has_marker || listing.directories.length + listing.files.length > 0;
  const actions = path && exists ? selection_actions([{key: path, modified_ms: null}], place_of(listing)) : [];
  const offered = [...actions.filter(({label}) => label !== "Move" && label !== "Delete"), exists && size_action(path, listing, total, signal)]
    .filter(action => action !== false);
  return offered.length > 0 && with_menu(el("button.square", {ariaLabel: "Actions for this directory"}, icon("more")), offered);
}

/**
 * The fields that select the results, and the results. Typing reloads only those.
 * @type {(position: Position, listing: Listing, query: URLSearchParams, signal: AbortSignal) => Part[]}
 */
function searchable_listing(position, listing, query, signal) {
  const {path, at} = position, results = el("div.results");
  const search = text_input({id: "search", type: "search", value: query.get("search") ?? "", placeholder: "Search", ariaLabel: "Search", oninput: update});
  const filter = text_input({id: "filter", type: "search", value: position.filter, placeholder: "Start of a name", ariaLabel: "Start of a name", oninput: update});
  const deleted = el("input", {id: "deleted", checked: query.has("deleted"), onchange: update}), option = checkbox("Include deleted files", deleted);
  let timer = 0, loading = new AbortController();

  /** @type {() => AbortSignal} Ends the requests for the former results. */
  function restart() {
    loading.abort();
    loading = new AbortController();
    // The masters find the start of a name without reading the whole directory.
    filter.hidden = search.value !== "" || (listing.is_whole && !position.filter);
    option.hidden = search.value === "" || at !== null || !may_search_deleted(path);
    return AbortSignal.any([signal, loading.signal]);
  }

  function update() {
    if (signal.aborted) return;
    // The results of a search are sorted in place, which changes only the URL.
    const filtered = {...position, filter: filter.value, after: null, sort: current_route().query.get("sort") ?? ""}, ended = restart();
    clearTimeout(timer);
    results.ariaBusy = "true";
    timer = setTimeout(async () => {
      if (ended.aborted) return;
      history.replaceState(history.state, "", url_of("files", {...filtered, search: search.value, deleted: deleted.checked}));
      const parts = search.value ? search_results(filtered, place_of(listing), search.value, deleted.checked, ended)
        : await load_listing(filtered, ended).then(loaded => listing_parts(filtered, loaded, ended),
          error => [empty_state("alert", "The list did not load", explain(error), button({label: "Try again", run: refresh}))]);
      if (ended.aborted) return;
      fill(results, ...parts);
      results.ariaBusy = null;
    }, TYPING_DELAY_MS);
  }

  const ended = restart(), page = Math.floor(Number(query.get("page"))) || 1;
  fill(results, ...(search.value ? search_results(position, place_of(listing), search.value, deleted.checked, ended) : listing_parts(position, listing, ended, page)));
  return [el("div.toolbar", {}, search, filter, time_button(path, moment_of(query))), el("div.option", {}, option), results];
}

/** @type {(path: string, signal: AbortSignal) => HTMLElement} Loads after the listing is shown, and never delays it. */
function recent_changes(path, signal) {
  const scope = {prefix: path, all: false}, list = el("div", {ariaBusy: "true"}, el("p.soft", {}, "Loading…"));
  /** @type {(key: string) => string} A move can reach outside the directory. */
  const shown_path = key => key.startsWith(path) ? key.slice(path.length) : `/${key}`;
  /** @type {(change: import("./changes.js").Change) => HTMLElement} */
  const item = change => el("li", {},
    el("div.pair", {}, who(change.origin), when(started_ms(change))),
    change.path !== path && el("div.path", {}, user_text(shown_path(change.path))),
    el("div.pair", {}, el("span", {}, ...effects(change)), el("span.links", {},
      el("a", {href: before_url(path, change)}, "View before"), undo_link(scope, change, href => el("a", {href}, "Undo")))));
  load_changes(scope, RECENT_CHANGES, signal)
    .then(changes => changes?.length ? el("ol.timeline", {}, ...changes.map(item))
      : el("p.soft", {}, changes ? "Nothing was deleted, overwritten or moved here." : "The history is off."),
    error => el("p.soft", {}, explain(error)))
    .then(content => { fill(list, content); list.ariaBusy = null; });
  return el("aside", {ariaLabel: "Recent changes"},
    el("div.pair", {}, el("h2", {}, "Recent changes"), el("a", {href: changes_url(scope)}, "Show all")), list);
}

/** @type {(path: string, listing: import("./listing.js").Listing, signal: AbortSignal) => Part[]} */
function writing_tools(path, listing, signal) {
  /** @type {(sources: import("./dropped_files.js").Source[]) => void} */
  const receive = sources => upload(path, sources, listing);
  const files = pick_files(false, receive), directory = pick_files(true, receive);
  return [
    button({label: "New directory", icon: "plus", run: () => create_directory(path)}),
    with_menu(el("button.primary", {}, icon("upload"), "Upload"), [
      {label: "Files", icon: "file", run: () => files.click()},
      {label: "A directory", icon: "directory", run: () => directory.click()},
    ]),
    files, directory, accept_drops(path, receive, signal),
  ];
}

/** @type {import("./routes.js").View} */
export async function files_view(query, signal) {
  const moment = moment_of(query), path = query.get("path") ?? "";
  const position = position_of(path, query);
  const total = el("p.lead.total", {role: "status"}), page_title = name_of(path) || "Files";
  let listing;
  try {
    listing = await load_listing(position, signal);
  } catch (error) {
    if (!moment.at || !has_code(error, "not_found", "invalid", "refused")) throw error;
    const offers = [time_button(path, moment), link_button("Return to now", url_of_key(path))];
    return {title: page_title, content: [view_head(path_title(path)), empty_state("clock", "This state is not available", explain(error), ...offers)]};
  }
  const tools = !moment.at && may("write", path) ? writing_tools(path, listing, signal) : [];
  return {
    title: page_title,
    content: [
      view_head(path_title(path, moment), ...tools, directory_menu(path, listing, total, signal)),
      total,
      past_banner(path, moment),
      el("div.split", {},
        el("div", {}, ...searchable_listing(position, listing, query, signal)),
        has_history() && !listing.partial && may("read", path) && recent_changes(path, signal)),
    ],
  };
}

/** @type {import("./routes.js").View} Leads to a deleted directory as it was before its deletion began. */
export async function deleted_view(query, signal) {
  const path = query.get("path") ?? "", moment = await before_deletion(path, signal);
  signal.throwIfAborted();
  history.replaceState(history.state, "", url_of_key(path, moment));
  return files_view(current_route().query, signal);
}
