// Shows the view that the URL names, or the sign-in form.

import {explain, has_code} from "./api.js";
import {buckets_view} from "./buckets_view.js";
import {changes_view} from "./changes_view.js";
import {ask, close_dialogs} from "./dialog.js";
import {by_id, el, escaped, fill, user_text} from "./dom.js";
import {file_view} from "./file_view.js";
import {deleted_view, files_view} from "./files_view.js";
import {keys_view} from "./keys_view.js";
import {overview_view} from "./overview_view.js";
import {queue_view} from "./queue_view.js";
import {current_route, refresh, url_of} from "./routes.js";
import {leave_position, restore_position} from "./scroll_memory.js";
import {load_session, place_with_history, session} from "./session.js";
import {sign_in_page} from "./sign_in_view.js";
import {toast} from "./toast.js";
import {join_other_tabs, token} from "./token.js";
import {undo_view} from "./undo_view.js";
import {unfinished_view} from "./unfinished_view.js";
import {abandon_uploads, is_uploading} from "./upload_queue.js";
import {button, empty_state, link_button} from "./widgets.js";

/** @typedef {import("./routes.js").Page} Page */
/** @typedef {import("./routes.js").ViewName} ViewName */

/** @type {Map<string, {view: import("./routes.js").View, tab: ViewName}>} */
const VIEWS = new Map([
  ["files", {view: files_view, tab: "files"}],
  ["file", {view: file_view, tab: "files"}],
  ["deleted", {view: deleted_view, tab: "files"}],
  ["changes", {view: changes_view, tab: "changes"}],
  ["undo", {view: undo_view, tab: "changes"}],
  ["buckets", {view: buckets_view, tab: "buckets"}],
  ["uploads", {view: unfinished_view, tab: "buckets"}],
  ["keys", {view: keys_view, tab: "keys"}],
  ["overview", {view: overview_view, tab: "overview"}],
  ["queue", {view: queue_view, tab: "overview"}],
]);
/** @type {[ViewName, string][]} */
const TABS = [["files", "Files"], ["changes", "Changes"], ["buckets", "Buckets"], ["keys", "Access keys"], ["overview", "Overview"]];

// A tab that signs out waits this long for the removal of its unfinished uploads.
const CLEANUP_LIMIT_MS = 5000;

let shown = new AbortController();
/** @type {string | null} The token that `session` describes. */
let session_token = null;

async function end_session() {
  shown.abort();
  close_dialogs();
  document.body.hidden = true;
  await Promise.race([abandon_uploads(), new Promise(resolve => setTimeout(resolve, CLEANUP_LIMIT_MS))]);
  token.forget();
  // A new page holds nothing that this access key has seen.
  location.replace(location.pathname);
}

async function sign_out() {
  const body = [el("p", {}, "Signing out cancels the unfinished uploads. Finished files stay.")];
  if (is_uploading() && !await ask({title: "Cancel the uploads?", body, confirm: "Sign out", is_dangerous: true})) return;
  token.revoke();
  await end_session();
}

/** @type {(current?: ViewName) => void} */
function show_header(current) {
  const tabs = TABS.filter(([name]) => (name !== "keys" || session.administrator) && (name !== "changes" || place_with_history("") !== undefined))
    .map(([name, label]) => el("a", {href: url_of(name), ariaCurrent: name === current ? "page" : null}, label));
  fill(by_id("top"), el("div", {},
    el("a.brand", {href: url_of("files")}, el("img", {src: "icon.svg", alt: ""}), "Cairn"),
    el("nav", {ariaLabel: "Views"}, ...tabs),
    el("div.account", {}, user_text(session.name), button({label: "Sign out", tone: "quiet", run: sign_out}))));
}

/** @type {(heading: string, advice: string) => Page} */
const failed_page = (heading, advice) => ({
  title: heading,
  content: [empty_state("alert", heading, advice,
    button({label: "Try again", tone: "primary", run: refresh}), link_button("Show all files", url_of("files")))],
});

/** @type {(signal: AbortSignal) => Promise<Page>} */
async function load_page(signal) {
  const present_token = token.get();
  by_id("top").hidden = present_token === null || present_token !== session_token;
  by_id("uploads").classList.toggle("signed-out", present_token !== session_token);
  if (present_token === null) return sign_in_page(session_token !== null);
  const {name, query} = current_route(), route = VIEWS.get(name);
  try {
    const former_id = session_token === null ? null : session.id;
    if (present_token !== session_token) await load_session();
    // Another access key must not inherit the failed uploads of this page.
    if (former_id !== null && former_id !== session.id) await new Promise(() => location.reload());
    signal.throwIfAborted();
    session_token = present_token;
    show_header(route?.tab);
    by_id("top").hidden = false;
    by_id("uploads").classList.remove("signed-out");
    return route ? await route.view(query, signal) : failed_page("No such page", "Check the address.");
  } catch (error) {
    return failed_page(has_code(error, "denied") ? "Your access key cannot see this" : "This page did not load", explain(error));
  }
}

/** @type {(is_new_view: boolean) => Promise<void>} The former content stays, dimmed, until the new one is ready. */
async function render(is_new_view) {
  shown.abort();
  shown = new AbortController();
  const {signal} = shown, root = by_id("view");
  if (is_new_view) {
    close_dialogs();
    leave_position();
  }
  root.ariaBusy = "true";
  const page = await load_page(signal);
  if (signal.aborted) return;
  const focused = document.activeElement, had_focus = focused === document.body || root.contains(focused);
  fill(root, ...page.content);
  root.ariaBusy = null;
  document.title = `${escaped(page.title)} – Cairn`;
  restore_position();
  if (!is_new_view && !had_focus) return;
  const same = !is_new_view && focused?.id ? document.getElementById(focused.id) : null;
  const start = same ?? root.querySelector("[autofocus]") ?? root.querySelector("h1, button");
  if (start instanceof HTMLElement) start.focus({preventScroll: true});
}

addEventListener("hashchange", () => render(true));
addEventListener("refresh", () => render(false));
addEventListener("signed-out", () => render(true));
addEventListener("revoked", end_session);
// Otherwise the browser would leave the console and open a file that is dropped outside a directory's view.
addEventListener("dragover", event => { if (event.dataTransfer?.types.includes("Files")) event.preventDefault(); });
addEventListener("drop", event => {
  if (event.defaultPrevented || !event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  toast(["Nothing was uploaded. Drop files on the present state of a directory that you can write to."]);
});
fill(by_id("view"), el("p.starting", {}, "Loading…"));
await join_other_tabs();
addEventListener("token", () => render(false));
render(true);
