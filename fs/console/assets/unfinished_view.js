// Lists the unfinished uploads of all tabs and S3 clients, and removes them.

import {call} from "./api.js";
import {ask} from "./dialog.js";
import {el, user_text} from "./dom.js";
import {refresh, url_of} from "./routes.js";
import {may, session} from "./session.js";
import {size} from "./status_page.js";
import {toast} from "./toast.js";
import {date_text, empty_state, row_menu, table, title, view_head, when} from "./widgets.js";

/** @typedef {{key: string, id: string, size: number, active_ms: number}} Upload */

/** @type {() => string[]} Returns the prefixes that the access key may list. None begins with another. */
function listable_prefixes() {
  if (may("list", "")) return [""];
  const all = new Set(session.grants.filter(grant => grant.list && !grant.prefix.startsWith(".s3/")).map(grant => grant.prefix));
  return [...all].filter(prefix => ![...all].some(other => other !== prefix && prefix.startsWith(other))).sort();
}

/** @type {(upload: Upload) => Promise<void>} */
async function remove({key, id, size: bytes, active_ms}) {
  const is_done = await ask({
    title: "Remove this upload?",
    body: [el("p", {}, "The upload to ", user_text(key), ` was last active on ${date_text(active_ms)}.`),
      el("p.notice.bad", {}, `This deletes its ${size(bytes)} for good. If it is still running, it fails. No stored file changes.`)],
    confirm: "Remove",
    is_dangerous: true,
    submit: () => call("DELETE", "uploads", {key, id}),
  });
  if (!is_done) return;
  toast(["Removed the upload to ", user_text(key), "."]);
  refresh();
}

/** @type {import("./routes.js").View} */
export async function unfinished_view(_query, signal) {
  /** @type {{uploads: Upload[], truncated: boolean}[]} */
  const pages = await Promise.all(listable_prefixes().map(prefix => call("GET", "uploads", {prefix}, {signal})));
  const rows = pages.flatMap(page => page.uploads).map(upload => [
    user_text(upload.key), size(upload.size), when(upload.active_ms),
    row_menu(upload.key, [may("write", upload.key) && {label: "Remove", icon: "trash", tone: "danger", run: () => remove(upload)}]),
  ]);
  const empty = pages.length > 0 ? empty_state("upload", "No unfinished uploads", "Every upload has finished, or was removed.")
    : empty_state("key", "Your access key cannot list uploads", "Ask an administrator to remove them.");
  return {
    title: "Unfinished uploads",
    content: [
      view_head(title(el("a", {href: url_of("buckets")}, "Buckets"), el("span.slash", {}, " / "), "Unfinished uploads")),
      el("p.lead", {}, "These count against the quotas until they finish, expire or are removed."),
      rows.length === 0 ? empty : table("entries", {name: "Path", size: "Received", when: "Last active", actions: ""}, rows),
      pages.some(page => page.truncated) && el("p.soft", {}, "There are more. Remove some to see the next ones."),
    ],
  };
}
