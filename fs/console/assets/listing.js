// Loads a directory and orders its entries. The masters list in key order, so only a whole directory can be sorted.

import {call} from "./api.js";
import {is_directory, name_of} from "./routes.js";
import {moment_of} from "./time_travel.js";

// A page of an earlier state can be empty although more follow. At most this many are skipped without a click.
const SKIPPED_PAGES = 10;
const NAMES = new Intl.Collator(undefined, {numeric: true});

/** @typedef {import("./file_actions.js").Entry} Entry */
/**
 * @typedef {{path: string, filter: string, after: string | null, sort: string} & import("./time_travel.js").Moment} Position
 * `sort` is a column, after a minus if it descends, or empty for the names.
 */
/**
 * @typedef {{directories: Entry[], files: Entry[], next: string | null, at: string | null, partial: boolean, is_whole: boolean,
 *   sorted_limit: number, has_marker: boolean, has_gaps: boolean, versioning: string | null, bucket: string | null}} Listing
 */

/** @type {(path: string, query: URLSearchParams) => Position} */
export const position_of = (path, query) =>
  ({path, filter: query.get("filter") ?? "", after: query.get("after"), sort: query.get("sort") ?? "", ...moment_of(query)});

/** @type {(sort: string) => (one: Entry, other: Entry) => number} Directories precede files. */
export function comparison(sort) {
  const column = sort.replace(/^-/, ""), sign = sort.startsWith("-") ? -1 : 1;
  /** @type {(entry: Entry) => number} */
  const value = entry => (column === "size" ? entry.size : column === "time" ? entry.deleted_ms ?? entry.modified_ms : 0) ?? 0;
  /** @type {(one: Entry, other: Entry) => number} Without its slash, `a` precedes `a b`. */
  const by_name = (one, other) => NAMES.compare(name_of(one.key).replace(/\/$/, ""), name_of(other.key).replace(/\/$/, ""));
  return (one, other) => Number(is_directory(other.key)) - Number(is_directory(one.key))
    || sign * (value(one) - value(other)) || (column === "name" ? sign : 1) * by_name(one, other);
}

/** @type {(position: Position, signal: AbortSignal) => Promise<Listing>} Returns the sorted directory, or one page of a large one. */
export async function load_listing({path, filter, after, at, sort}, signal) {
  for (let skipped = 0, cursor = after; ; skipped += 1) {
    /** @type {Listing} */
    const page = await call("GET", "files", {prefix: path, filter: filter || null, after: cursor, at, whole: true}, {signal});
    cursor = page.next;
    if (page.directories.length + page.files.length === 0 && cursor !== null && skipped < SKIPPED_PAGES) continue;
    page.is_whole = after === null && cursor === null;
    if (page.is_whole) for (const entries of [page.directories, page.files]) entries.sort(comparison(sort));
    return page;
  }
}
