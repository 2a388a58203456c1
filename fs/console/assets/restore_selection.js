// Restores files and directories from the shown moment or from before their deletion, after a preview of what returns and what is lost.

import {ApiError, call, explain, has_code} from "./api.js";
import {Batch, PartlyDone, subject_of} from "./batch.js";
import {ask} from "./dialog.js";
import {el, fill, user_text} from "./dom.js";
import {settings_notice, undo_notice, undo_place} from "./file_actions.js";
import {common_parent, is_directory} from "./routes.js";
import {may_replace} from "./session.js";
import {count, plural} from "./status_page.js";
import {badge, checkbox, inexact_consent} from "./widgets.js";

/** The heading and the tone of each list of a preview. The losses come first. */
const STEPS = [["to delete", "bad"], ["to replace", "warn"], ["to give the former owner or mode", "warn"], ["to bring back", "good"]];
// The list of the deleted files that the state lacks follows those of the steps.
const OTHERS = STEPS.length;
// A list names this many files.
const NAMED_FILES = 500;

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./file_actions.js").Entry} Entry */
/** @typedef {{counts: number[], named: string[][], settings: number, plan: string, has_work: boolean, has_gaps: boolean}} Preview */

/** @type {(previews: Preview[], list: number) => number} */
const total_of = (previews, list) => previews.reduce((sum, {counts}) => sum + counts[list], 0);

/** @type {(previews: Preview[], list: number, directory: string) => HTMLElement} */
function file_list(previews, list, directory) {
  const keys = previews.flatMap(({named}) => named[list]).slice(0, NAMED_FILES), omitted = total_of(previews, list) - keys.length;
  return el("ul.names", {tabIndex: 0}, ...keys.map(key => el("li", {}, user_text(key.slice(directory.length)))),
    omitted > 0 && el("li.soft", {}, `and ${count(omitted)} more`));
}

/** @type {(previews: Preview[], keys: string[], versioning: string | null) => Promise<Part[]>} */
async function describe(previews, keys, versioning) {
  const directory = common_parent(keys), totals = STEPS.map((_, step) => total_of(previews, step)), others = total_of(previews, OTHERS);
  const lists = STEPS.flatMap(([heading, tone], step) => totals[step] === 0 ? []
    : [el("div", {}, badge(`${plural(totals[step], "item")} ${heading}`, tone), file_list(previews, step, directory))]);
  const unchanged = previews.some(({has_work}) => has_work) ? "No file differs. Directories get their former times and extended attributes." : "There is nothing to restore.";
  return [
    ...(lists.length > 0 ? lists : [el("p", {}, unchanged)]),
    previews.some(({has_gaps}) => has_gaps) && el("p.notice", {}, "The history no longer has every change, so some files may return in an older state, or not at all."),
    previews.some(({settings}) => settings > 0) && settings_notice(),
    totals[0] + totals[1] > 0 && await undo_notice(versioning, undo_place(keys)),
    others > 0 && el("div", {}, el("p.notice", {}, `This state is missing ${plural(others, "item")} that the directory had at other times:`),
      file_list(previews, OTHERS, directory)),
  ];
}

/** @type {(key: string, signal: AbortSignal) => Promise<{at: string, when: number | null}>} Finds the state before a directory's deletion began. */
export const before_deletion = (key, signal) => call("GET", "deletion", {key}, {signal});

/** @type {(entries: Entry[], at: string | null, versioning: string | null) => Promise<void>} Without `at`, the entries are deleted ones. */
export async function restore_selection(entries, at, versioning) {
  const batch = new Batch(entries, "restored"), keys = entries.map(({key}) => key), summary = el("div.notices.preview", {role: "status"});
  const is_replacing = at !== null && keys.every(may_replace);
  const only_missing = el("input", {checked: !is_replacing, disabled: !is_replacing, onchange: show_preview});
  const with_others = el("input"), others_option = Object.assign(checkbox("Also bring back these, in their last versions", with_others), {hidden: true});
  /** @type {Map<Entry, string>} A second attempt keeps its state, although the first has brought back some files. */
  const points = new Map();
  /** @type {Set<Entry>} The deleted directories whose state lacks files. */
  const lacking = new Set();
  const inexact = inexact_consent();
  let loading = new AbortController(), left_out = 0;
  /** @type {{only_missing: boolean, plans: Map<Entry, Preview>} | null} The preview that the user sees. */
  let shown = null;

  async function show_preview() {
    loading.abort();
    loading = new AbortController();
    const {signal} = loading, wanted = {only_missing: only_missing.checked, plans: new Map()};
    shown = null;
    fill(summary, el("p.soft", {}, "Comparing with the present…"));
    try {
      for (const entry of [...batch.pending]) {
        points.set(entry, points.get(entry) ?? at ?? entry.at ?? (await before_deletion(entry.key, signal)).at);
        const request = {key: entry.key, at: points.get(entry), only_missing: wanted.only_missing, was_gone: lacking.has(entry)};
        const preview = await call("POST", "revert/preview", request, {signal});
        if (preview.counts[OTHERS] > 0) lacking.add(entry);
        wanted.plans.set(entry, preview);
      }
      const parts = await describe([...wanted.plans.values()], keys, versioning);
      if (signal.aborted) return;
      fill(summary, ...parts);
      inexact.label.hidden = ![...wanted.plans.values()].some(({has_gaps}) => has_gaps);
      others_option.hidden = total_of([...wanted.plans.values()], OTHERS) === 0;
      shown = wanted;
    } catch (error) {
      if (!signal.aborted) fill(summary, el("p.notice.bad", {}, explain(error)));
    }
  }

  /** @type {(closed: AbortSignal) => Promise<void>} */
  async function submit(closed) {
    const confirmed = shown;
    if (!confirmed) throw new ApiError("invalid", "Nothing was restored, because the preview is not ready.");
    if (!inexact.label.hidden && !inexact.box.checked) throw new ApiError("inexact", "Nothing was restored. Accept older or missing files, or choose another moment.");
    batch.pending = batch.pending.filter(entry => confirmed.plans.get(entry)?.has_work || (with_others.checked && lacking.has(entry)));
    await batch.run(async entry => {
      const preview = confirmed.plans.get(entry), others = preview?.counts[OTHERS] ?? 0;
      const choices = {only_missing: confirmed.only_missing, inexact: inexact.box.checked, with_others: with_others.checked && others > 0};
      const request = {key: entry.key, at: points.get(entry), plan: preview?.plan, was_gone: lacking.has(entry), ...choices};
      const {failed, failed_settings, problems} = await call("POST", "revert", request, {action: batch.action}).catch(error => {
        // A directory is restored file by file.
        if (is_directory(entry.key) && !has_code(error, "changed", "inexact") && !batch.affected.has(entry)) batch.affected.set(entry, "unknown");
        throw error;
      });
      if (failed > 0) throw new PartlyDone(`${plural(failed, "file")} could not be restored, such as ${problems.at(-1)}`);
      if (failed_settings > 0) throw new PartlyDone(`${plural(failed_settings, "S3 setting")} could not be restored: ${problems.at(-1)}`);
      if (!choices.with_others) left_out += others;
    }, closed).catch(error => {
      if (!closed.aborted) show_preview();
      throw error;
    });
  }

  show_preview();
  await ask({
    title: `Restore ${subject_of(entries)}?`,
    body: [at !== null && checkbox("Only bring back what is missing, and keep all present files", only_missing), summary, others_option, inexact.label, batch.status],
    confirm: "Restore",
    submit,
  });
  loading.abort();
  batch.report(undo_place(keys), left_out > 0 && `, without ${plural(left_out, "item")} deleted at other times`);
}
