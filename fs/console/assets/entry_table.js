// The table of a listing or of the results of a search, with its order and its selection.

import {el, escaped, fill} from "./dom.js";
import {name_of} from "./routes.js";
import {selection_actions} from "./selection_actions.js";
import {plural} from "./status_page.js";
import {button, table} from "./widgets.js";

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./file_actions.js").Entry} Entry */
/** @typedef {{sort: string, link: (sort: string) => Partial<HTMLAnchorElement>}} Order `link` returns the properties of a heading. */
/**
 * @typedef {object} Rows
 * @property {string} kind The classes of the table.
 * @property {Entry[]} entries
 * @property {(entry: Entry) => (Part | Part[])[]} cells The name, the size, the time and the menu.
 * @property {Order | null} order Null if the entries cannot be sorted.
 * @property {Set<string>} chosen The selected keys. They outlast the table.
 */

/** @type {(order: Order | null) => Record<string, Part>} Sizes and times first sort with the highest on top. */
function headings(order) {
  const current = order?.sort || "name";
  /** @type {(label: string, column: string) => Part} */
  const heading = (label, column) => {
    const [first, second] = column === "name" ? [column, `-${column}`] : [`-${column}`, column];
    const direction = current === column ? "ascending" : current === `-${column}` ? "descending" : "";
    const properties = {className: `sort ${direction}`, title: direction && `Sorted in ${direction} order`};
    return order ? el("a", {...properties, ...order.link(current === first ? second : first)}, label) : label;
  };
  // A narrow screen has no column for the times.
  const name = el("span", {}, heading("Name", "name"), order && el("span.narrow", {}, heading("Modified", "time")));
  return {name, size: heading("Size", "size"), when: heading("Modified", "time")};
}

/** @type {(rows: Rows, place: import("./file_actions.js").Place) => Part[]} */
export function entry_table({kind, entries, cells, order, chosen}, place) {
  const boxes = new Map(entries.filter(entry => selection_actions([entry], place).length > 0).map(entry => [entry,
    el("input", {type: "checkbox", checked: chosen.has(entry.key), ariaLabel: `Select ${escaped(name_of(entry.key))}`, onchange: show_selection})]));
  const all = el("input", {type: "checkbox", ariaLabel: "Select this page", onchange: () => {
    for (const box of boxes.values()) box.checked = all.checked;
    show_selection();
  }});
  const total = el("span", {role: "status"});
  const tools = el("div.tools"), bar = el("div.selection", {hidden: true}, total, tools);

  function show_selection() {
    const selected = entries.filter(entry => boxes.get(entry)?.checked), number = selected.length;
    chosen.clear();
    for (const {key} of selected) chosen.add(key);
    all.checked = number === boxes.size;
    all.indeterminate = number > 0 && !all.checked;
    bar.hidden = number === 0;
    fill(total, `${plural(number, "item")} selected`);
    const actions = number === 0 ? [] : selection_actions(selected, place);
    fill(tools, ...actions.map(button), number > 0 && actions.length === 0 && el("span.soft", {}, "No action applies to all of them."));
  }

  show_selection();
  const columns = {select: boxes.size > 0 && all, ...headings(order), actions: ""};
  return [table(kind, columns, entries.map(entry => [boxes.get(entry), ...cells(entry)])), bar];
}
