// Shows one file: its preview, its earlier versions and its locks.

import {call, explain, has_code, null_if_missing} from "./api.js";
import {who} from "./changes.js";
import {el, escaped, fill, user_text} from "./dom.js";
import {actions_for, download, restore} from "./file_actions.js";
import {position_of} from "./listing.js";
import {name_of, parent_of, url_of_key} from "./routes.js";
import {may, may_replace} from "./session.js";
import {count, size} from "./status_page.js";
import {stepper} from "./stepper.js";
import {moment_of, past_banner, time_button} from "./time_travel.js";
import {badge, button, date_text, empty_state, path_title, view_head, when} from "./widgets.js";

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./changes.js").Origin} Origin */
/**
 * @typedef {{key: string, blob: string, size: number, modified_ms: number, kind: string, at: string | null,
 *   mode: number, uid: number | null, gid: number | null, shareable: boolean}} StoredFile
 */
/**
 * @typedef {{at: string, blob: string, size: number, changed_ms: number, current: boolean, ended_at_ms: number | null,
 *   end: string, renamed_to: string | null, snapshots: string[], written_by: Origin | null, ended_by: Origin | null}} Version
 */
/**
 * @typedef {{at: string | null, id: string, blob: string | null, size: number | null, created_at_ms: number, latest: boolean,
 *   delete_marker: boolean, retention: {mode: string, until_ms: number} | null, legal_hold: boolean,
 *   in_history: number | null}} ObjectVersion
 */
/** @typedef {{host: string, purpose: string, exclusive: boolean}} Lock */
/** @typedef {{history: Version[], objects: ObjectVersion[], locks: Lock[], truncated: boolean}} Versions */

/** @type {(file: StoredFile, signal: AbortSignal) => Promise<Part[]>} The gateway sends only text and raster images. */
async function preview({key, at, size: bytes}, signal) {
  if (bytes === 0) return [empty_state("file", "This file is empty", "It has no contents to preview.")];
  const shown = await call("GET", "preview", {key, at}, {signal});
  const none = empty_state("file", "No preview", "Only UTF-8 text and PNG, JPEG, GIF and WebP images are shown. Download the file to open it.");
  if (shown.kind === "image") {
    const frame = el("div.card.picture", {}, el("img", {src: shown.url, alt: escaped(name_of(key)), onerror: () => frame.replaceWith(none)}));
    return [frame];
  }
  if (shown.kind !== "text") return [none];
  return [el("pre.card", {textContent: shown.text, tabIndex: 0, role: "region", ariaLabel: "Contents"}),
    shown.truncated && el("p.soft", {}, "Only the start is shown. Download the file to read all of it.")];
}

/** @type {(file: StoredFile) => HTMLElement} */
function facts({size: bytes, modified_ms, kind, mode, uid, gid}) {
  const owner = uid !== null && `mode ${mode.toString(8)}, owner ${uid}${gid === null ? "" : `:${gid}`}`;
  const parts = [kind === "symlink" && "symbolic link", bytes < 1024 ? size(bytes) : `${size(bytes)} (${count(bytes)} bytes)`,
    `modified ${date_text(modified_ms)}`, owner];
  return el("p.lead", {}, parts.filter(Boolean).join(" · "));
}

/** @typedef {{ms: number, former?: Version, older?: Version, object?: ObjectVersion}} Line A version that the history, the bucket or both keep. */

/** @type {(versions: Versions) => Line[]} Returns each version once, the newest first. */
function merged({history, objects}) {
  /** @type {Line[]} */
  const lines = history.map((former, index) => ({ms: former.changed_ms, former, older: history[index + 1]})), others = [];
  for (const object of objects) {
    const line = object.in_history === null ? null : lines[object.in_history];
    if (line && !line.object) line.object = object;
    else others.push({ms: object.created_at_ms, object});
  }
  // Both lists are in order, which a clock that was set back must not change.
  const all = [];
  for (const line of lines) {
    while (others.length > 0 && !line.former?.current && (others[0].object.latest || others[0].ms > line.ms)) all.push(...others.splice(0, 1));
    all.push(line);
  }
  return [...all, ...others];
}

/** @type {(version: Version, older?: Version) => Part[]} */
const history_facts = (version, older) => [
  version.written_by && el("div.soft", {}, older?.end === "attributes" ? "changed by " : "written by ", who(version.written_by)),
  !version.current && el("div.soft", {}, version.end === "attributes" ? "given new attributes" : version.end, version.renamed_to && " to ",
    version.renamed_to && el("a", {href: url_of_key(version.renamed_to)}, user_text(version.renamed_to)), " ",
    when(version.ended_at_ms), version.ended_by && " by ", version.ended_by && who(version.ended_by)),
  version.snapshots.length > 0 && el("div.soft", {}, "kept by ", user_text(version.snapshots.join(", "))),
];

/** @type {(version: ObjectVersion) => Part[]} */
const object_facts = version => [
  el("small.path", {}, `S3 version ${version.id}`),
  version.retention && el("div", {}, badge(`${version.retention.mode} lock`, "warn"), ` until ${date_text(version.retention.until_ms)}`),
  version.legal_hold && el("div", {}, badge("legal hold", "warn")),
];

/** @type {(key: string, versions: Versions, shown_at: string | null, versioning: string | null) => Part[]} */
function version_lists(key, versions, shown_at, versioning) {
  const exists = versions.history.some(({current}) => current) || versions.objects.some(({latest, at}) => latest && at !== null);
  /** @type {(line: Line) => HTMLElement} */
  const item = ({ms, former, older, object}) => {
    const {at = null, blob = null, size: bytes = null} = former ?? object ?? {}, is_current = former?.current ?? (object?.latest && at !== null);
    const is_shown = shown_at === null ? is_current : shown_at === at || shown_at === object?.at;
    return el("li", {ariaCurrent: `${is_shown}`},
      el("div.pair", {}, el("span", {}, el("b", {}, when(ms)), " ", is_current && badge("current", "good")),
        el("small", {}, bytes === null ? "delete marker" : size(bytes))),
      ...(former ? history_facts(former, older) : []), ...(object ? object_facts(object) : []),
      at !== null && el("div.links", {},
        !is_shown && el("a", {href: url_of_key(key, is_current ? {} : {at, when: ms})}, "View"),
        !is_current && button({label: "Download", run: () => download(key, blob, at)}),
        !is_current && (exists ? may_replace(key) : may("write", key)) && button({label: "Restore", run: () => restore(key, at, versioning)})));
  };
  /** @type {(lock: Lock) => HTMLElement} */
  const holder = ({host, purpose, exclusive}) =>
    el("li", {}, badge(exclusive ? "exclusive" : "shared", "warn"), " ", user_text(purpose), " on ", user_text(host));
  /** @type {(heading: string, items: HTMLElement[]) => Part[]} */
  const list = (heading, items) => items.length === 0 ? [] : [el("h2", {}, heading), el("ol.timeline", {}, ...items)];
  const lines = merged(versions);
  return [
    ...list("Locks", versions.locks.map(holder)), ...list("Versions", lines.map(item)),
    lines.length === 0 && el("p.soft", {}, "No versions of this file are kept."),
    versions.truncated && el("p.soft", {}, "Older versions are not shown. Run cairn versions to list them."),
  ];
}

/** @type {import("./routes.js").View} */
export async function file_view(query, signal) {
  const key = query.get("key") ?? "", moment = moment_of(query);
  let unknown = "";
  /** @type {(error: unknown) => null} The versions remain of use if the state at that moment is unknown. */
  const without_file = error => {
    if (!has_code(error, "inexact")) return null_if_missing(error);
    unknown = explain(error);
    return null;
  };
  /** @type {[StoredFile | null, {versioning: string | null} | null]} */
  const [file, directory] = await Promise.all([
    call("GET", "file", {key, at: moment.at}, {signal}).catch(without_file),
    may("list", parent_of(key)) ? call("GET", "files", {prefix: parent_of(key), limit: 1}, {signal}) : null,
  ]);
  const versioning = directory?.versioning ?? null;
  /** @type {(parts: Promise<Part[]>, failed: (message: string) => Part) => HTMLElement} */
  const later = (parts, failed) => {
    const box = el("div", {ariaBusy: "true"}, el("p.soft", {}, "Loading…"));
    parts.catch(error => [failed(explain(error))]).then(loaded => { fill(box, ...loaded); box.ariaBusy = null; });
    return box;
  };
  const versions = call("GET", "versions", {key}, {signal}).then(found => version_lists(key, found, moment.at, versioning));
  /** @type {(to: string | null) => void} The former URL leads nowhere, so the new one takes its place in the browser's history. */
  const moved = to => { if (!signal.aborted) location.replace(url_of_key(to ?? parent_of(key))); };
  const actions = file ? actions_for(file, {at: file.at, versioning, moved}) : [];
  const contents = file ? later(preview(file, signal), message => empty_state("alert", "The preview did not load", message))
    : unknown ? empty_state("clock", "This state is not available", unknown)
    : empty_state("file", moment.at ? "No such file at that time" : "This file does not exist", "If it has earlier versions, you can restore one from the list.");
  // A version belongs to this file alone, so the links to its directories lead to the present.
  const is_version = /^(version|object):/.test(moment.at ?? "");
  return {
    title: name_of(key),
    content: [
      view_head(path_title(key, is_version ? {} : moment), ...actions.map(button)),
      file && el("div.facts", {}, facts(file), directory && !is_version && stepper(key, position_of(parent_of(key), query), signal)),
      past_banner(key, moment),
      el("div.split", {}, contents, el("aside", {ariaLabel: "Versions"},
        later(versions, message => el("p.notice", {}, message)), time_button(key, moment))),
    ],
  };
}
