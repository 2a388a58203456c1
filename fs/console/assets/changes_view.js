// Lists who changed what under a path.

import {before_url, changes_url, effects, load_changes, started_ms, undo_link, who} from "./changes.js";
import {el, user_text} from "./dom.js";
import {go, is_directory, parent_of, url_of} from "./routes.js";
import {may, place_with_history} from "./session.js";
import {checkbox, empty_state, link_button, table, text_input, title, view_head, when} from "./widgets.js";

const FIRST_CHANGES = 50;
const MOST_CHANGES = 500;

/** @type {import("./routes.js").View} */
export async function changes_view(query, signal) {
  const scope = {prefix: query.get("path")?.replace(/^\//, "") ?? place_with_history("") ?? "", all: query.has("all")};
  const limit = query.has("more") ? MOST_CHANGES : FIRST_CHANGES;
  const changes = await load_changes(scope, limit, signal);
  if (!changes) {
    const advice = "Run cairn settings set --history 1d to record changes, so that they can be undone.";
    return {title: "Changes", content: [view_head(title("Changes")), empty_state("clock", "The history is off", advice)]};
  }

  const path = text_input({value: query.get("path") ?? scope.prefix, placeholder: "Directory or file, such as photos/", ariaLabel: "Path", type: "search"});
  const apply = () => go(url_of("changes", {path: path.value, all: all.checked}));
  const all = el("input", {checked: scope.all, onchange: apply});
  const filters = el("form.toolbar", {onsubmit: event => { event.preventDefault(); apply(); }},
    path, el("button", {type: "submit"}, "Show"), checkbox("Include additions", all));
  /** @type {(key: string) => string} The rights may begin at the changed file. */
  const shown_place = key => is_directory(key) || !may("list", parent_of(key)) ? key : parent_of(key);
  const rows = changes.map(change => [
    when(started_ms(change)),
    [who(change.origin), el("small", {}, user_text(change.origin.host))],
    change.path ? user_text(change.path) : el("span.soft", {}, "all files"),
    effects(change),
    [el("a.button.quiet", {href: before_url(shown_place(change.path), change)}, "View before"),
      undo_link(scope, change, url => link_button("Undo", url, "undo"))],
  ]);
  const advice = scope.all ? "The history has no change under this path. Check the path; a directory ends with a slash."
    : "Nothing was deleted, overwritten or moved under this path. Include additions to see new files too.";
  const rest = limit === FIRST_CHANGES ? link_button("Show older changes", changes_url(scope, true))
    : el("p.soft", {}, "To see older changes, enter a deeper path.");
  return {
    title: "Changes",
    content: [
      view_head(title("Changes")),
      el("p.lead", {}, "Each line is the work of one typed line, command or program. An undo reverses only that line, and keeps all later work."),
      filters,
      rows.length === 0 ? empty_state("clock", "No changes", advice)
        : table("changes", {when: "When", by: "User and program", name: "Path", effects: "Files", actions: ""}, rows),
      rows.length === limit && el("div.pages", {}, rest),
    ],
  };
}
