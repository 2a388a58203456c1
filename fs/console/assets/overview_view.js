// Shows the masters' status page, and keeps it current.

import {call, explain} from "./api.js";
import {el, fill} from "./dom.js";
import {url_of} from "./routes.js";
import {session} from "./session.js";
import {REFRESH_MS, source_of, status_sections} from "./status_page.js";

const TIMEOUT_MS = 15_000;

/** @type {import("./routes.js").View} */
export async function overview_view(_query, signal) {
  const root = el("div"), source = el("p.soft.source"), sections = status_sections(root);

  async function update() {
    const options = {signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)])};
    try {
      const view = await call("GET", "overview", {}, options);
      /** @type {string[]} */
      const all = view.cluster?.queues.map((/** @type {{name: string}} */ {name}) => name) ?? [];
      /** @type {string[]} An access key sees the counts of all queues, but can open only those that it works on. */
      const names = session.administrator || all.length === 0 ? all : (await call("GET", "queues", {}, options)).names;
      sections.show({...view, queue_urls: new Map(names.map(name => [name, url_of("queue", {name})]))});
      fill(source, source_of(view));
    } catch (error) {
      // The gateway waits longer for the masters than this page does.
      const why = options.signal.aborted ? "The masters or the gateway do not respond. Run cairn status to find the cause." : explain(error);
      if (!signal.aborted) sections.show_failure("The cluster’s health is unknown", `${why} This page keeps trying.`);
    }
  }

  async function poll() {
    if (signal.aborted) return;
    if (!document.hidden) await update();
    setTimeout(poll, REFRESH_MS);
  }

  await update();
  setTimeout(poll, REFRESH_MS);
  return {title: "Overview", content: [root, source]};
}
