// Maps the views to URLs. The view is in the fragment, so the console works under any path.

import {query_of} from "./api.js";

/** @typedef {"files" | "file" | "deleted" | "changes" | "undo" | "buckets" | "uploads" | "keys" | "overview" | "queue"} ViewName */
/** @typedef {{title: string, content: import("./dom.js").Part[]}} Page */
/** @typedef {(query: URLSearchParams, signal: AbortSignal) => Promise<Page>} View `signal` aborts when the view ends. */

/** @type {(view: ViewName, fields?: Record<string, string | number | boolean | null | undefined>) => string} */
export function url_of(view, fields = {}) {
  const query = query_of(Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== "" && value !== false)));
  return `#/${view}${query.replace(/%2F|%3A/g, decodeURIComponent)}`;
}

/** @type {() => {name: string, query: URLSearchParams}} */
export function current_route() {
  const [, name, query] = /^#?\/?([^?]*)(.*)$/s.exec(location.hash) ?? [];
  return {name: name || "files", query: new URLSearchParams(query)};
}

/** Loads the current view again. */
export function refresh() {
  dispatchEvent(new Event("refresh"));
}

/** @type {(url: string) => void} */
export function go(url) {
  if (location.hash === url) refresh();
  else location.hash = url;
}

/** @type {(key: string) => string} Returns the directory that contains a file or directory. The root is "". */
export const parent_of = key => key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);

/** @type {(key: string) => string} Returns the last name of a key. A directory's keeps its slash. */
export const name_of = key => key.slice(parent_of(key).length);

/** @type {(keys: string[]) => string} Returns the deepest directory that contains all `keys`. */
export function common_parent(keys) {
  let directory = parent_of(keys[0]);
  while (!keys.every(key => parent_of(key).startsWith(directory))) directory = parent_of(directory);
  return directory;
}

/** @type {(key: string) => boolean} */
export const is_directory = key => key === "" || key.endsWith("/");

/** @type {(key: string, moment?: {at?: string | null, when?: string | number | null}) => string} */
export const url_of_key = (key, moment = {}) =>
  is_directory(key) ? url_of("files", {path: key, ...moment}) : url_of("file", {key, ...moment});
