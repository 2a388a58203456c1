// Chooses the directory that files move or are copied into, by its path or by browsing.

import {ApiError, call, explain} from "./api.js";
import {el, fill, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {name_of, parent_of} from "./routes.js";
import {field, text_input} from "./widgets.js";

const TYPING_DELAY_MS = 200;
const LISTED_DIRECTORIES = 200;

/** @type {(text: string) => string} Returns the key of the directory with this path. */
const directory_of = text => text.replace(/^\//, "").replace(/[^/]$/s, "$&/");

/**
 * `excluded` are the keys that cannot be entered. `value` fails for a path that a mount could not show.
 * @type {(start: string, excluded: string[]) => {parts: HTMLElement[], value: () => string, reload: () => void}}
 */
export function destination_picker(start, excluded) {
  const input = text_input({value: `/${start}`, required: true}), list = el("div.choices.directories", {role: "group", ariaLabel: "Directories"});
  let timer = 0, loading = new AbortController();
  /** @type {(key: string, picture: "left" | "directory", label: import("./dom.js").Part) => HTMLElement} */
  const way = (key, picture, label) =>
    el("button", {type: "button", onclick: () => { input.value = `/${key}`; return show(true); }}, icon(picture), label);

  /** @type {(takes_focus: boolean) => Promise<void>} */
  async function show(takes_focus) {
    loading.abort();
    loading = new AbortController();
    const {signal} = loading, prefix = directory_of(input.value);
    const parts = await call("GET", "files", {prefix, whole: true}, {signal}).then((/** @type {import("./listing.js").Listing} */ page) => {
      const keys = page.directories.map(({key}) => key).filter(key => !excluded.includes(key));
      const is_new = prefix !== "" && !page.has_marker && !page.partial && page.directories.length + page.files.length === 0;
      const note = page.next !== null || keys.length > LISTED_DIRECTORIES ? "Not all directories are listed. You can type any path."
        : is_new ? "This directory will be created." : keys.length === 0 && "There are no directories in it.";
      return [...keys.slice(0, LISTED_DIRECTORIES).map(key => way(key, "directory", user_text(name_of(key).slice(0, -1) || "/"))), note && el("p.soft", {}, note)];
    }, error => [el("p.soft", {}, explain(error))]);
    if (signal.aborted) return;
    fill(list, prefix !== "" && way(parent_of(prefix), "left", "Parent directory"), ...parts);
    if (takes_focus) list.querySelector("button")?.focus();
  }

  function value() {
    const key = directory_of(input.value);
    if (key.split("/").slice(0, -1).some(part => ["", ".", ".."].includes(part))) {
      throw new ApiError("invalid", "A mount cannot show this path. Enter one without an empty part, “.” or “..”.");
    }
    return key;
  }

  input.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(show, TYPING_DELAY_MS, false);
  };
  show(false);
  return {parts: [field("Destination", input), list], value, reload: () => { show(false); }};
}
