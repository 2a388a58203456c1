// Reports the outcome of an action, one at a time.

import {explain} from "./api.js";
import {by_id, el, fill} from "./dom.js";
import {icon} from "./icons.js";

const VISIBLE_MS = 12_000;

/** @typedef {import("./dom.js").Part} Part */

let timer = 0;

/** @type {(is_failure: boolean, parts: Part[], offer?: Part) => void} A failure stays until it is dismissed. */
function show(is_failure, parts, offer) {
  const root = by_id("toast"), dismiss = () => fill(root);
  const close = el("button.quiet.square", {type: "button", ariaLabel: "Dismiss", onclick: dismiss}, icon("close"));
  fill(root, el(is_failure ? "div.toast.failure" : "div.toast", {}, el("span", {}, ...parts), offer, close));
  clearTimeout(timer);
  const expire = () => {
    if (root.matches(":hover, :focus-within")) timer = setTimeout(expire, VISIBLE_MS);
    else dismiss();
  };
  if (!is_failure) timer = setTimeout(expire, VISIBLE_MS);
}

/** @type {(parts: Part[], offer?: Part) => void} `offer` is a button or link for the next step. */
export const toast = (parts, offer) => show(false, parts, offer);

/** @type {(parts: Part[], offer?: Part) => void} Reports an action that has stopped halfway. */
export const lasting_toast = (parts, offer) => show(true, parts, offer);

/** @type {(work: () => unknown) => () => Promise<void>} Wraps an event handler, so that its failure is shown. */
export const reporting = work => async () => {
  try {
    await work();
  } catch (error) {
    show(true, [explain(error)]);
  }
};
