// The parts that the views share: buttons, tables, times and states.

import {el, escaped, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {name_of, parent_of, url_of_key} from "./routes.js";
import {now_ms} from "./session.js";
import {time} from "./status_page.js";
import {reporting} from "./toast.js";

const DAY_MS = 86_400_000;

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./icons.js").IconName} IconName */
/** @typedef {{label: string, run: () => unknown, icon?: IconName, tone?: "primary" | "danger" | "quiet"}} Action */

/** @type {(action: Action) => HTMLButtonElement} */
export const button = ({label, run, icon: picture, tone}) =>
  el("button", {type: "button", className: tone ?? "", onclick: reporting(run)}, picture && icon(picture), label);

/** @type {(label: string, href: string, picture?: IconName) => HTMLElement} */
export const link_button = (label, href, picture) => el("a.button", {href}, picture && icon(picture), label);

/** @type {(opener: HTMLElement, actions: Action[]) => void} */
function open_menu(opener, actions) {
  const menu = el("div.menu", {popover: "auto", role: "menu"});
  const items = actions.map(action =>
    Object.assign(button({...action, run: () => { menu.hidePopover(); return action.run(); }}), {role: "menuitem"}));
  menu.append(...items);
  menu.onkeydown = event => {
    const step = {ArrowDown: 1, ArrowUp: items.length - 1}[event.key];
    if (event.key === "Tab") menu.hidePopover();
    if (!step) return;
    event.preventDefault();
    items[(items.findIndex(item => item.matches(":focus")) + step) % items.length].focus();
  };
  menu.ontoggle = ({newState}) => {
    opener.ariaExpanded = `${newState === "open"}`;
    if (newState === "closed") menu.remove();
  };
  document.body.append(menu);
  menu.showPopover();
  const {top, right, bottom} = opener.getBoundingClientRect(), margin = 4;
  const fits_below = bottom + margin + menu.offsetHeight < innerHeight;
  menu.style.top = `${scrollY + (fits_below ? bottom + margin : Math.max(0, top - margin - menu.offsetHeight))}px`;
  menu.style.left = `${scrollX + Math.max(margin, right - menu.offsetWidth)}px`;
  items[0].focus({preventScroll: true});
}

/** @type {(opener: HTMLButtonElement, actions: Action[]) => HTMLButtonElement} */
export const with_menu = (opener, actions) =>
  Object.assign(opener, {type: "button", ariaHasPopup: "menu", onclick: () => open_menu(opener, actions)});

/** @type {(subject: string, actions: (Action | false)[]) => Part} The menu of a table's row. */
export function row_menu(subject, actions) {
  const offered = actions.filter(action => action !== false), ariaLabel = `Actions for ${escaped(subject)}`;
  return offered.length > 0 && with_menu(el("button.quiet.square", {ariaLabel}, icon("more")), offered);
}

/** @type {(ms: number) => string} */
export const date_text = ms => new Date(ms).toLocaleString(undefined, {dateStyle: "medium", timeStyle: "medium"});

/** @type {(ms: number | null) => Part} Shows a recent time as an age, and any other as a date. */
export function when(ms) {
  if (ms === null) return null;
  const age_ms = now_ms() - ms, is_recent = age_ms > -60_000 && age_ms < DAY_MS;
  const text = !is_recent ? new Date(ms).toLocaleDateString(undefined, {dateStyle: "medium"})
    : age_ms < 5000 ? "just now" : `${time(age_ms / 1000)} ago`;
  return el("time", {title: date_text(ms)}, text);
}

/** @type {(text: string, tone?: string) => HTMLElement} */
export const badge = (text, tone = "") => el("span", {className: `badge ${tone}`}, text);

/** @type {(...parts: Part[]) => HTMLElement} The heading of a view, which receives the focus. */
export const title = (...parts) => el("h1", {tabIndex: -1}, ...parts);

/** @type {(heading: Part, ...tools: Part[]) => HTMLElement} */
export const view_head = (heading, ...tools) => el("div.head", {}, heading, el("div.tools", {}, ...tools));

/** @type {(key: string, moment?: {at?: string | null, when?: string | null}) => HTMLElement} Links to each parent. */
export function path_title(key, moment = {}) {
  /** @type {Part[]} */
  const parents = [];
  for (let rest = key; rest !== "";) {
    rest = parent_of(rest);
    const name = rest === "" ? "Files" : user_text(name_of(rest).slice(0, -1) || "/");
    parents.unshift(el("a", {href: url_of_key(rest, moment)}, name), el("span.slash", {}, " / "));
  }
  return title(...parents, key === "" ? "Files" : user_text(name_of(key).replace(/(?<=.)\/$/s, "")));
}

/** @type {(picture: IconName, heading: string, advice: string, ...offers: Part[]) => HTMLElement} */
export const empty_state = (picture, heading, advice, ...offers) =>
  el("div.card.empty", {}, icon(picture), el("h2", {}, heading), el("p", {}, advice), el("div.tools", {}, ...offers));

/**
 * Builds a table. Each column has a class, by which narrow screens arrange its cells, and a heading.
 * @type {(kind: string, columns: Record<string, Part>, rows: (Part | Part[])[][]) => HTMLElement}
 */
export function table(kind, columns, rows) {
  const classes = Object.keys(columns);
  const headings = Object.entries(columns).map(([className, text]) => el("th", {className, scope: "col"}, text));
  const body = rows.map(cells =>
    el("tr", {}, ...cells.map((cell, index) => el("td", {className: classes[index]}, ...[cell].flat()))));
  return el("div.card", {},
    el("table", {className: `list ${kind}`}, el("thead", {}, el("tr", {}, ...headings)), el("tbody", {}, ...body)));
}

/** @type {(label: string, control: HTMLElement, hint?: string) => HTMLElement} */
export const field = (label, control, hint) =>
  el("label.field", {}, el("span", {}, label), control, hint && el("small", {}, hint));

/** @type {(label: string, box: HTMLInputElement) => HTMLElement} */
export const checkbox = (label, box) => el("label.check", {}, Object.assign(box, {type: "checkbox"}), label);

/** @type {() => {box: HTMLInputElement, label: HTMLElement}} The consent to an inexact past state. It is hidden until it is needed. */
export function inexact_consent() {
  const box = el("input");
  return {box, label: Object.assign(checkbox("Accept files that are older or missing", box), {hidden: true})};
}

/** @type {(properties: Partial<HTMLInputElement>) => HTMLInputElement} A field for a name, which must not be corrected. */
export const text_input = properties =>
  el("input", {type: "text", autocomplete: "off", autocapitalize: "off", spellcheck: false, ...properties});

/** @type {(options: [string, number][], chosen: number) => HTMLSelectElement} */
export const choice = (options, chosen) =>
  el("select", {}, ...options.map(([label, value]) => el("option", {value: `${value}`, selected: value === chosen}, label)));

/** @type {(label: string, value: string) => HTMLElement} Shows a value with a button that copies it. */
export function copy_field(label, value) {
  const input = text_input({value, readOnly: true, onfocus: () => input.select()});
  const copy = button({label: "Copy", run: async () => {
    input.focus();
    // Browsers offer the clipboard only to secure origins, and the user can refuse it.
    const is_copied = await navigator.clipboard?.writeText(value).then(() => true, () => false);
    copy.textContent = is_copied ? "Copied" : "Press Ctrl+C";
  }});
  return el("div.copy", {}, field(label, input), copy);
}
