// Runs one action on several entries, as one change, and reports exactly how far it got.

import {ApiError, explain, has_code, new_action} from "./api.js";
import {undo_offer} from "./changes.js";
import {el, fill, user_text} from "./dom.js";
import {common_parent, is_directory, name_of, refresh} from "./routes.js";
import {count, plural} from "./status_page.js";
import {lasting_toast, toast} from "./toast.js";

// A dialog names this many entries, and as many failures.
const NAMED_ENTRIES = 6;

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./file_actions.js").Entry} Entry */

/** @type {(names: Part[][]) => HTMLElement} Lists the first names. */
function name_list(names) {
  const items = names.slice(0, NAMED_ENTRIES).map(parts => el("li", {}, ...parts));
  return el("ul.names", {}, ...items, names.length > items.length && el("li.soft", {}, `and ${count(names.length - items.length)} more`));
}

/** @type {(entries: Entry[]) => HTMLElement} Lists the first entries, with their paths if their directories differ. */
export function entry_list(entries) {
  const directory = common_parent(entries.map(({key}) => key));
  return name_list(entries.map(({key}) => [user_text(key.slice(directory.length))]));
}

/** @type {(entries: Entry[]) => string} */
export const subject_of = entries =>
  entries.length > 1 ? plural(entries.length, "item") : is_directory(entries[0].key) ? "this directory" : "this file";

/** The entry is not finished, but some of its files have changed. */
export class PartlyDone extends ApiError {
  /** @param {string} message */
  constructor(message) {
    super("partly_done", message);
    this.is_partial = true;
  }
}

/** @type {(error: unknown) => boolean} Returns whether a failed request may still have taken effect. */
export const is_outcome_unknown = error => has_code(error, "unavailable", "proxy", "internal");

/** @type {(error: unknown) => boolean} */
export const is_partly_done = error => error instanceof ApiError && error.is_partial;

export class Batch {
  action = new_action();
  /** The part of the dialog that shows the progress and the failures. */
  status = el("div.notices", {role: "status"});
  /** @type {Entry[]} */
  done = [];
  /** @type {Map<Entry, "partial" | "unknown">} The entries that a failed attempt has changed, or may have changed. */
  affected = new Map();

  /** @param {Entry[]} entries @param {string} verb Such as "moved". */
  constructor(entries, verb) {
    this.pending = [...entries];
    this.verb = verb;
    this.directory = common_parent(entries.map(({key}) => key));
  }

  /**
   * Runs `step` for each pending entry. Continues after a refusal, and then fails, so that the dialog stays open.
   * @type {(step: (entry: Entry) => Promise<unknown>, closed: AbortSignal) => Promise<void>}
   */
  async run(step, closed) {
    /** @type {Part[][]} */
    const failures = [];
    const total = this.done.length + this.pending.length, progress = () => `${count(this.done.length)} of ${plural(total, "item")} ${this.verb}.`;
    for (const entry of [...this.pending]) {
      if (closed.aborted) break;
      fill(this.status, el("p.soft", {}, total > 1 ? `${progress()} Cancel stops after the current one.` : "Working. This continues if you close the dialog."));
      try {
        await step(entry);
        this.done.push(...this.pending.splice(this.pending.indexOf(entry), 1));
      } catch (error) {
        const failure = this.record_failure(entry, error);
        fill(this.status);
        if (total === 1) throw failure;
        failures.push([user_text(entry.key.slice(this.directory.length)), el("span.soft", {}, `: ${explain(failure)}`)]);
        if (is_outcome_unknown(error) || has_code(error, "signed_out")) break;
      }
    }
    fill(this.status, failures.length > 0 && name_list(failures));
    if (failures.length > 0 && !closed.aborted) throw new ApiError("incomplete", `${progress()} You can try the others again.`);
  }

  /** @type {(entry: Entry, error: unknown) => unknown} Returns the error to show. */
  record_failure(entry, error) {
    const earlier = this.affected.get(entry);
    if (is_partly_done(error)) this.affected.set(entry, "partial");
    else if (is_outcome_unknown(error)) this.affected.set(entry, earlier ?? "unknown");
    else if (earlier && has_code(error, "exists", "not_found")) {
      // The obstacle is probably the result of that attempt.
      const effect = earlier === "partial" ? `has ${this.verb} a part of it` : `may have ${this.verb} it${is_directory(entry.key) ? ", or a part of it" : ""}`;
      return new ApiError("incomplete", `The earlier attempt ${effect}. Close this dialog to check or undo that.`);
    }
    return error;
  }

  /** @type {() => string[]} Returns one sentence for each state of the entries that are not done. */
  describe_pending() {
    const {pending, affected, verb} = this;
    /** @type {(state: string | undefined, text: (be: string) => string) => string[]} */
    const describe = (state, text) => {
      const number = pending.filter(entry => affected.get(entry) === state).length;
      return number === 0 ? [] : [`${plural(number, "item")} ${text(number === 1 ? "was" : "were")}.`];
    };
    return [
      ...describe("partial", be => `${be} ${verb} only in part`),
      ...describe("unknown", () => `may have been ${verb}${pending.some(({key}) => is_directory(key)) ? ", wholly or in part" : ""}`),
      ...describe(undefined, be => `${be} not ${verb}`),
    ];
  }

  /** @type {(scope: string, ...place: Part[]) => void} Shows the outcome, with the offer to undo what happened in `scope`. */
  report(scope, ...place) {
    const {done, pending, verb} = this;
    if (done.length === 0 && this.affected.size === 0) return;
    const what = done.length === 1 ? user_text(name_of(done[0].key)) : plural(done.length, "item");
    const rest = this.describe_pending().join(" ");
    const finished = done.length === 0 ? [] : [`${verb[0].toUpperCase()}${verb.slice(1)} `, what, ...place, "."];
    const show = pending.length > 0 ? lasting_toast : toast;
    show([...finished, finished.length > 0 && pending.length > 0 && " ", pending.length > 0 && rest], undo_offer(scope, this.action, true));
    refresh();
  }
}
