// Restores files and directories from the shown moment, after a preview of what returns and what is lost.

import {ApiError, call, explain, has_code} from "./api.js";
import {Batch, name_list, PartlyDone, subject_of} from "./batch.js";
import {ask} from "./dialog.js";
import {el, fill, user_text} from "./dom.js";
import {undo_notice, undo_place} from "./file_actions.js";
import {is_directory, parent_of} from "./routes.js";
import {may} from "./session.js";
import {plural} from "./status_page.js";
import {badge, checkbox, inexact_consent} from "./widgets.js";

/** The heading and the tone of each count of a preview. */
const STEPS = [["to bring back", "good"], ["to replace", "warn"], ["to delete", "bad"]];

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./file_actions.js").Entry} Entry */
/** @typedef {{counts: number[], named: string[][], settings: number, plan: string, has_work: boolean, has_gaps: boolean}} Preview */

/** @type {(previews: Preview[], keys: string[], versioning: string | null) => Promise<Part[]>} */
async function describe(previews, keys, versioning) {
  const directory = parent_of(keys[0]);
  const totals = STEPS.map((_, step) => previews.reduce((sum, {counts}) => sum + counts[step], 0));
  const lists = STEPS.flatMap(([heading, tone], step) => totals[step] === 0 ? [] : [el("div", {},
    badge(`${plural(totals[step], "item")} ${heading}`, tone),
    name_list(previews.flatMap(({named}) => named[step]).map(key => [user_text(key.slice(directory.length))]), totals[step]))]);
  const unchanged = previews.some(({has_work}) => has_work) ? "No file differs. Directories get their former times, owners and modes." : "There is nothing to restore.";
  return [
    ...(lists.length > 0 ? lists : [el("p", {}, unchanged)]),
    previews.some(({has_gaps}) => has_gaps) && el("p.notice", {}, "The history no longer has every change, so some files may return in an older state, or not at all."),
    previews.some(({settings}) => settings > 0) && el("p.notice", {}, "This also restores S3 settings, which can make files public."),
    totals[1] + totals[2] > 0 && await undo_notice(versioning, undo_place(keys)),
  ];
}

/** @type {(entries: Entry[], at: string, versioning: string | null) => Promise<void>} */
export async function restore_selection(entries, at, versioning) {
  const batch = new Batch(entries, "restored"), keys = entries.map(({key}) => key), summary = el("div.notices.preview", {role: "status"});
  const may_replace = entries.every(({key}) => may("delete", key));
  const only_missing = el("input", {checked: !may_replace, disabled: !may_replace, onchange: show_preview});
  const inexact = inexact_consent();
  let loading = new AbortController();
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
        wanted.plans.set(entry, await call("POST", "revert/preview", {key: entry.key, at, only_missing: wanted.only_missing}, {signal}));
      }
      const parts = await describe([...wanted.plans.values()], keys, versioning);
      if (signal.aborted) return;
      fill(summary, ...parts);
      inexact.label.hidden = ![...wanted.plans.values()].some(({has_gaps}) => has_gaps);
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
    batch.pending = batch.pending.filter(entry => confirmed.plans.get(entry)?.has_work);
    await batch.run(async entry => {
      const request = {key: entry.key, at, only_missing: confirmed.only_missing, inexact: inexact.box.checked, plan: confirmed.plans.get(entry)?.plan};
      const {failed, problems} = await call("POST", "revert", request, {action: batch.action}).catch(error => {
        // A directory is restored file by file.
        if (is_directory(entry.key) && !has_code(error, "changed", "inexact") && !batch.affected.has(entry)) batch.affected.set(entry, "unknown");
        throw error;
      });
      if (failed > 0) throw new PartlyDone(`${plural(failed, "file")} could not be restored, such as ${problems.at(-1)}`);
    }, closed).catch(error => {
      if (!closed.aborted) show_preview();
      throw error;
    });
  }

  show_preview();
  await ask({
    title: `Restore ${subject_of(entries)}?`,
    body: [checkbox("Only bring back what is missing, and keep all present files", only_missing), summary, inexact.label, batch.status],
    confirm: "Restore",
    submit,
  });
  loading.abort();
  batch.report(undo_place(keys));
}
