// Shows the failed and the waiting files of a queue, and retries the failed ones.

import {call} from "./api.js";
import {el, user_text} from "./dom.js";
import {refresh, url_of, url_of_key} from "./routes.js";
import {count, plural} from "./status_page.js";
import {toast} from "./toast.js";
import {badge, button, empty_state, table, title, view_head, when} from "./widgets.js";

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {{key: string, changed_ms: number, failures: number, error: string, running: boolean}} QueuedFile */
/** @typedef {{pattern: string | null, waiting: number, failed: number, dropped: number, workers: number, problem: string | null}} Queue */

/** @type {(name: string, key?: string) => Promise<void>} */
async function retry(name, key) {
  const {retried} = await call("POST", "queue/retry", {name, key});
  toast([retried > 0 ? `Returned ${plural(retried, "file")} to the queue.` : "Nothing was retried. The failure was resolved meanwhile."]);
  refresh();
}

/** @type {(heading: string, files: QueuedFile[], total: number, action: (file: QueuedFile) => Part) => Part[]} */
const file_list = (heading, files, total, action) => files.length === 0 ? [] : [
  el("h2", {}, `${heading} `, el("span.soft", {}, count(total))),
  table("entries queued", {name: "File", when: "Changed", actions: ""}, files.map(file => [
    [el("a", {href: url_of_key(file.key)}, user_text(file.key)),
      file.failures > 0 && el("small", {}, `${plural(file.failures, "failure")}: `, user_text(file.error))],
    when(file.changed_ms),
    action(file),
  ])),
  total > files.length && el("p.soft", {}, `${count(total - files.length)} more are not shown. Run cairn queue show to list them.`),
];

/** @type {import("./routes.js").View} */
export async function queue_view(query, signal) {
  const name = query.get("name") ?? "";
  /** @type {{queue: Queue, failed: QueuedFile[], waiting: QueuedFile[]}} */
  const {queue, failed, waiting} = await call("GET", "queue", {name}, {signal});
  const facts = [plural(queue.workers, "worker"), queue.dropped > 0 && `${plural(queue.dropped, "removal")} dropped`];
  return {
    title: `Queue ${name}`,
    content: [
      view_head(title(el("a", {href: url_of("overview")}, "Overview"), el("span.slash", {}, " / "), "Queue ", user_text(name)),
        button({label: "Refresh", run: refresh}),
        failed.length > 0 && button({label: "Retry all failed files", tone: "primary", run: () => retry(name)})),
      el("p.lead", {}, queue.pattern && el("code", {}, user_text(queue.pattern)), queue.pattern && " · ", facts.filter(Boolean).join(" · ")),
      queue.problem && el("div.notices", {}, el("p.notice", {}, user_text(queue.problem))),
      ...file_list("Failed", failed, queue.failed, ({key}) => button({label: "Retry", run: () => retry(name, key)})),
      ...file_list("Waiting", waiting, queue.waiting, ({running}) => running && badge("running", "good")),
      failed.length + waiting.length === 0 && empty_state("clock", "The queue is empty", "No file is waiting, and none has failed."),
    ],
  };
}
