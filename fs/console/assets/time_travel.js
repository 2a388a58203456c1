// Chooses and names an earlier state: a moment, the state before a change, or a snapshot.

import {call, explain} from "./api.js";
import {ask} from "./dialog.js";
import {el, fill, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {go, is_directory, url_of_key} from "./routes.js";
import {has_history, load_session, may, now_ms, place_with_history, session} from "./session.js";
import {button, date_text, field, link_button, when} from "./widgets.js";

const SHOWN_SNAPSHOTS = 200;
/** @type {[string, number][]} */
const AGES = [["5 minutes ago", 300_000], ["1 hour ago", 3_600_000], ["6 hours ago", 21_600_000], ["1 day ago", 86_400_000], ["1 week ago", 604_800_000]];

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {{at: string | null, when: string | null}} Moment `at` is null for the present. `when` only labels a point. */
/** @typedef {{name: string, created_at_ms: number, prefix: string}} Snapshot */

/** @type {(query: URLSearchParams) => Moment} */
export const moment_of = query => ({at: query.get("at"), when: query.get("when")});

/** @type {(moment: Moment) => number} Returns NaN if the time is unknown. */
const ms_of = ({at, when}) => Number(at?.startsWith("time:") ? at.slice("time:".length) : when ?? Number.NaN);

/** @type {(moment: Moment) => Part[]} */
function describe(moment) {
  if (moment.at?.startsWith("snapshot:")) return ["the snapshot ", el("b", {}, user_text(moment.at.slice("snapshot:".length)))];
  if (Number.isNaN(ms_of(moment))) return ["an earlier state"];
  return [moment.at?.startsWith("point:") ? "the state just before " : "the state of ", el("b", {}, date_text(ms_of(moment)))];
}

/** @type {(ms: number) => string} Formats a local time for `<input type="datetime-local">`. */
const local_time = ms => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** @type {(key: string) => Promise<Part[]>} */
async function snapshot_links(key) {
  /** @type {Snapshot[]} */
  const all = (await call("GET", "snapshots")).snapshots;
  const snapshots = all.filter(({prefix}) => key.startsWith(prefix) || prefix.startsWith(key));
  if (snapshots.length === 0) return [el("p.soft", {}, "There are none. Take one with ", el("code", {}, "cairn snapshot create NAME"))];
  const links = snapshots.slice(0, SHOWN_SNAPSHOTS).map(({name, created_at_ms}) =>
    el("a", {href: url_of_key(key, {at: `snapshot:${name}`})}, user_text(name), when(created_at_ms)));
  return [el("div.choices", {}, ...links),
    snapshots.length > links.length && el("p.soft", {}, "Older snapshots are not shown. Enter the time of one instead.")];
}

/** @type {(key: string, moment: Moment) => Promise<void>} */
async function choose_moment(key, moment) {
  await load_session();
  const now = now_ms(), oldest = has_history() ? session.history_oldest_ms ?? now : now;
  const start = ms_of(moment) > 0 && ms_of(moment) < now ? ms_of(moment) : now;
  const input = el("input", {type: "datetime-local", step: "1", required: true, value: local_time(start)});
  // The field has whole seconds, so the slider starts at the first one that the history includes.
  const slider = el("input", {type: "range", ariaLabel: "Moment in the history", min: `${Math.ceil(oldest / 1000)}`, max: `${Math.floor(now / 1000)}`});
  slider.valueAsNumber = start / 1000;
  slider.oninput = () => { input.value = local_time(slider.valueAsNumber * 1000); };
  input.oninput = () => { if (input.value) slider.valueAsNumber = new Date(input.value).getTime() / 1000; };
  const ages = AGES.filter(([, age_ms]) => now - age_ms >= oldest)
    .map(([label, age_ms]) => link_button(label, url_of_key(key, {at: `time:${now - age_ms}`})));
  const reach = has_history() ? `The history reaches back to ${date_text(oldest)}.`
    : "The history is off, so only buckets with versioning have earlier moments.";
  const snapshots = el("div", {}, el("p.soft", {}, "Loading the snapshots…"));
  snapshot_links(key).then(links => fill(snapshots, ...links), error => fill(snapshots, el("p.notice", {}, explain(error))));
  await ask({
    title: "Go back in time",
    body: [field("Moment", input, reach), has_history() && slider, ages.length > 0 && el("div.ages", {}, ...ages),
      el("h3", {}, "Snapshots"), snapshots],
    confirm: "Show this moment",
    submit: () => go(url_of_key(key, {at: `time:${new Date(input.value).getTime()}`})),
  });
}

/** @type {(key: string, moment: Moment) => Part} Earlier states need the right to read, and to list a directory. */
export const time_button = (key, moment) =>
  (is_directory(key) ? place_with_history(key) !== undefined : may("read", key))
  && button({label: moment.at ? "Another time" : "Go back in time", icon: "clock", run: () => choose_moment(key, moment)});

/** @type {(key: string, moment: Moment) => Part} */
export const past_banner = (key, moment) => moment.at !== null && el("div.past", {}, icon("clock"),
  el("span", {}, "This is ", ...describe(moment), ". It is read-only."), link_button("Return to now", url_of_key(key)));
