// Steps from a file to its neighbours in the order of their directory, by links and by the arrow keys.

import {explain} from "./api.js";
import {el, fill} from "./dom.js";
import {icon} from "./icons.js";
import {load_listing} from "./listing.js";
import {url_of} from "./routes.js";
import {count} from "./status_page.js";

/** @typedef {import("./listing.js").Listing} Listing */
/** @typedef {import("./listing.js").Position} Position */
/** @typedef {{url: string, listing: Listing | null}} Step `listing` is the page that has the file, if it is loaded. */

/** @type {Step | null} The step that is being taken. Its view need not load the directory again. */
let taken = null;

/** @type {(key: string, position: Position) => string} Returns the URL of a file that remembers how it was listed. */
export const listed_url = (key, {filter, after, sort, at, when}) => url_of("file", {key, at, when, sort, filter, after});

/** @type {(key: string, position: Position, listing: Listing, signal: AbortSignal) => Promise<(Step | null)[]>} */
async function neighbours(key, position, listing, signal) {
  const index = listing.files.findIndex(file => file.key === key);
  /** @type {(file: {key: string} | undefined, page: Position, loaded: Listing | null) => Step | null} */
  const step = (file, page, loaded) => file ? {url: listed_url(file.key, page), listing: loaded} : null;
  const [previous, next] = [-1, 1].map(offset => step(index < 0 ? undefined : listing.files[index + offset], position, listing));
  if (listing.is_whole) return [previous, next];
  // The masters list only forwards, but a page begins after a known key.
  const before = position.after !== null && position.after !== key && !position.after.endsWith("/") ? {key: position.after} : undefined;
  const later = {...position, after: key}, rest = next ? null : await load_listing(later, signal);
  return [previous ?? step(before, {...position, after: null}, null), next ?? step(rest?.files[0], later, rest)];
}

/** @type {(step: Step) => void} The browser's Back button then returns to the directory. */
function take(step) {
  taken = step;
  location.replace(step.url);
}

/** @type {(step: Step | null, ariaLabel: string, picture: "left" | "right") => HTMLElement} */
const step_button = (step, ariaLabel, picture) =>
  el("button.square", {type: "button", ariaLabel, title: `${ariaLabel} (${picture} arrow key)`, disabled: !step, onclick: () => step && take(step)}, icon(picture));

/** @type {(key: string, position: Position, signal: AbortSignal) => HTMLElement} Loads after the file is shown. */
export function stepper(key, position, signal) {
  const box = el("div.stepper", {ariaBusy: "true"}), known = taken?.url === listed_url(key, position) ? taken.listing : null;
  taken = null;

  async function show() {
    const listing = known ?? await load_listing(position, signal);
    const [previous, next] = await neighbours(key, position, listing, signal);
    if (!previous && !next) return;
    const number = listing.files.findIndex(file => file.key === key) + 1;
    fill(box, step_button(previous, "Previous file", "left"),
      listing.is_whole && el("span.soft", {}, `${count(number)} of ${count(listing.files.length)}`), step_button(next, "Next file", "right"));
    addEventListener("keydown", event => {
      const step = {ArrowLeft: previous, ArrowRight: next}[event.key];
      const is_modified = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
      if (!step || is_modified || document.querySelector("dialog[open], .menu, input:focus, select:focus")) return;
      event.preventDefault();
      take(step);
    }, {signal});
  }

  show().catch(error => fill(box, el("span.soft", {}, `The other files did not load. ${explain(error)}`))).then(() => { box.ariaBusy = null; });
  return box;
}
