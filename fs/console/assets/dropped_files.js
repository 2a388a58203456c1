// Collects the files that the user drops or picks.

import {ApiError} from "./api.js";
import {el, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {reporting} from "./toast.js";

export const MOST_FILES = 100_000;

/** @typedef {{name: string, file: File | null, is_unreadable?: boolean}} Source A path below the target. An empty directory has no file. */
/** @typedef {(sources: Source[]) => void} Receiver */

/** @type {() => ApiError} */
export const too_many_files = () =>
  new ApiError("too_large", `The console uploads at most ${MOST_FILES.toLocaleString("en")} files at a time. Use a mount or an S3 client.`);

/** @type {(entry: FileSystemEntry, parent: string, sources: Source[]) => Promise<void>} */
async function collect(entry, parent, sources) {
  if (sources.length >= MOST_FILES) throw too_many_files();
  const name = parent + entry.name;
  try {
    await read_entry(entry, name, sources);
  } catch (error) {
    if (!(error instanceof DOMException)) throw error;
    sources.push({name, file: null, is_unreadable: true});
  }
}

/** @type {(entry: FileSystemEntry, name: string, sources: Source[]) => Promise<void>} */
async function read_entry(entry, name, sources) {
  if (entry.isFile) {
    const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
    sources.push({name, file});
    return;
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader(), before = sources.length;
  // Each call returns only some of the children.
  for (;;) {
    /** @type {FileSystemEntry[]} */
    const children = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (children.length === 0) break;
    for (const child of children) await collect(child, `${name}/`, sources);
  }
  if (sources.length === before) sources.push({name: `${name}/`, file: null});
}

/** @type {(path: string, receive: Receiver, signal: AbortSignal) => HTMLElement} Returns the hint that covers the page during a drag. */
export function accept_drops(path, receive, signal) {
  const hint = el("div.drop", {hidden: true}, el("div", {}, icon("upload"), el("span", {}, "Drop to upload", path && " to ", user_text(path))));
  addEventListener("dragenter", event => { hint.hidden = !event.dataTransfer?.types.includes("Files"); }, {signal});
  hint.ondragleave = () => { hint.hidden = true; };
  document.addEventListener("drop", event => {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    hint.hidden = true;
    // The items are readable only during the event.
    const entries = [...event.dataTransfer.items].flatMap(item => item.webkitGetAsEntry() ?? []);
    reporting(async () => {
      /** @type {Source[]} */
      const sources = [];
      for (const entry of entries) await collect(entry, "", sources);
      receive(sources);
    })();
  }, {signal});
  return hint;
}

/** @type {(is_directory: boolean, receive: Receiver) => HTMLInputElement} Returns a hidden input that opens the file chooser. */
export function pick_files(is_directory, receive) {
  const input = el("input", {type: "file", hidden: true, multiple: true, webkitdirectory: is_directory});
  input.onchange = reporting(() => {
    const files = [...input.files ?? []];
    input.value = "";
    receive(files.map(file => ({name: file.webkitRelativePath || file.name, file})));
  });
  return input;
}
