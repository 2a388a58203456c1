// Previews the undo of one change, and applies exactly that plan.

import {call, explain, has_code, sentence} from "./api.js";
import {changes_url, effects, load_changes, started_ms, undo_url, who} from "./changes.js";
import {el, fill, user_text} from "./dom.js";
import {go, is_directory, parent_of, refresh, url_of, url_of_key} from "./routes.js";
import {count, plural} from "./status_page.js";
import {toast} from "./toast.js";
import {badge, button, checkbox, date_text, empty_state, link_button, table, title, view_head} from "./widgets.js";

// The description of a change comes from a list of this length. An older change is previewed without one.
const SEARCHED_CHANGES = 500;
/** @type {Record<string, string>} */
const TONES = {restore: "good", replace: "warn", delete: "bad"};

/** @typedef {import("./dom.js").Part} Part */
/**
 * @typedef {{summary: string, plan: string, has_work: boolean, warnings: string[], total_actions: number,
 *   actions: {action: string, key: string, from: string | null}[], total_conflicts: number,
 *   conflicts: {key: string, reason: string}[], obstacle?: string}} Preview
 */
/** @typedef {{complete: boolean, undo: number | null, problems: string[]}} Outcome */

/** @type {(shown: number, total: number) => Part} */
const omitted = (shown, total) => total > shown && el("p.soft", {}, `${count(total - shown)} more are not shown.`);

/** @type {(preview: Preview) => Part[]} */
function action_list({actions, total_actions, summary}) {
  const rows = actions.map(({action, key, from}) => [
    badge(action, TONES[action]),
    from === null ? user_text(key) : [user_text(from), el("span.soft", {}, " to "), user_text(key)],
  ]);
  return [el("h2", {}, "Preview ", el("span.soft", {}, plural(total_actions, "step"))),
    table("plan", {step: "Step", name: "Path"}, rows), omitted(actions.length, total_actions),
    total_actions > actions.length && el("p.notice", {}, `In all: ${summary}.`)];
}

/** @type {(preview: Preview) => Part[]} */
function conflict_list({conflicts, total_conflicts}) {
  const rows = conflicts.map(({key, reason}) => [badge("skip"), [user_text(key), el("small", {}, reason)]]);
  return [el("h2", {}, "Skipped ", el("span.soft", {}, plural(total_conflicts, "step"))),
    table("plan", {step: "Step", name: "Path"}, rows), omitted(conflicts.length, total_conflicts)];
}

/** @type {import("./routes.js").View} */
export async function undo_view(query, signal) {
  const scope = {prefix: query.get("path") ?? "", all: query.has("all")};
  const request = {prefix: scope.prefix, change: Number(query.get("change")), overwrite: query.has("overwrite")};
  /** @type {[Preview, import("./changes.js").Change[] | null]} */
  const [preview, changes] =
    await Promise.all([call("POST", "undo/preview", request, {signal}), load_changes(scope, SEARCHED_CHANGES, signal)]);
  const change = changes?.find(listed => listed.change === request.change), path = change?.path ?? scope.prefix;
  const files_url = url_of_key(is_directory(scope.prefix) ? scope.prefix : parent_of(scope.prefix));
  const problems = el("div.notices", {role: "alert"});
  /** @type {() => Part[]} */
  const place = () => scope.prefix ? [" in ", user_text(scope.prefix)] : [];

  async function apply() {
    if (confirm.ariaBusy) return;
    confirm.ariaBusy = "true";
    fill(problems);
    try {
      /** @type {Outcome} */
      const outcome = await call("POST", "undo", {...request, plan: preview.plan});
      const redo = outcome.undo !== null && el("a.button", {href: undo_url({...scope, all: true}, outcome.undo)}, "Reverse the undo");
      toast([outcome.complete ? "The change is undone" : "The change is partly undone", ...place(), "."], redo);
      if (outcome.problems.length === 0) {
        if (!signal.aborted) go(files_url);
        return;
      }
      fill(problems, ...outcome.problems.map(text => el("p.notice", {}, text)));
      confirm.replaceWith(button({label: "Preview the rest", run: refresh}));
    } catch (error) {
      if (signal.aborted) throw error;
      fill(problems, el("p.notice.bad", {}, explain(error)));
      if (!has_code(error, "signed_out")) confirm.replaceWith(button({label: "Preview again", tone: "primary", run: refresh}));
    } finally {
      confirm.ariaBusy = null;
    }
  }

  const confirm = button({label: "Undo this change", icon: "undo", tone: "primary", run: apply});
  const overwrite = el("input", {checked: request.overwrite, onchange: () =>
    location.replace(url_of("undo", {path: scope.prefix, all: scope.all, change: request.change, overwrite: overwrite.checked}))});
  return {
    title: `Undo change ${request.change}`,
    content: [
      view_head(title(el("a", {href: changes_url(scope)}, "Changes"), el("span.slash", {}, " / "), `Undo ${request.change}`),
        preview.has_work && !preview.obstacle && confirm),
      change && el("p.lead", {}, who(change.origin), " on ", user_text(change.origin.host || "an unknown host"),
        `, ${date_text(started_ms(change))}`, path && ", in ", user_text(path), " ", ...effects(change)),
      scope.prefix && el("p.soft", {}, "This undo covers only what the command did", ...place(), "."),
      problems,
      preview.obstacle && el("div.notices", {}, el("p.notice.bad", {}, "You cannot undo this change. ", sentence(preview.obstacle))),
      el("div.notices", {}, ...preview.warnings.map(text => el("p.notice", {}, text))),
      ...(preview.total_actions > 0 ? action_list(preview) : []),
      !preview.has_work && empty_state("undo", "Nothing to undo",
        preview.total_conflicts > 0 ? "The remaining steps are skipped, for the reasons below." : "This change is undone already.",
        link_button("Show the files", files_url)),
      ...(preview.total_conflicts > 0 ? conflict_list(preview) : []),
      (preview.total_conflicts > 0 || request.overwrite) && checkbox("Also replace files that were written later", overwrite),
    ],
  };
}
