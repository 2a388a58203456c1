// Renders the cluster's status, for a master's own page and for the console's overview.

export const REFRESH_MS = 2000;
// Items of a list that are visible until the user expands it.
const VISIBLE_ITEMS = 5;
// With more disks than this, only hosts with a fault start expanded.
const VISIBLE_DISKS = 24;
const VISIBLE_HOSTS = 12;
// Queues beyond this number are only counted.
const LISTED_QUEUES = 100;
const NEARLY_FULL = 0.9;

/** @typedef {Record<string, any>} Json A part of the response to `/status`; see `cluster_view.rs`. */
/** @typedef {Element | string | null} Part */
/**
 * @typedef {{name: string, location: string, state: string, tone: string, used_bytes: number, limit_bytes: number,
 *   encryption: string}} Disk
 */

/**
 * Creates an element. Strings are added as text nodes, never as HTML, because names and messages are untrusted.
 * @type {(tag: string, attributes: Record<string, string | number>, ...children: Part[]) => HTMLElement | SVGElement}
 */
function el(tag, attributes, ...children) {
  const svg = ["svg", "path", "line"].includes(tag);
  const element = svg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === "") continue;
    // The console's content security policy forbids the attribute `style`, but not the property.
    if (name === "style") element.style.cssText = `${value}`;
    else element.setAttribute(name, `${value}`);
  }
  element.append(...children.flatMap(child => child || []));
  return element;
}

/** @type {(number: number) => string} */
export const count = number => number.toLocaleString("en");
/** @type {(number: number, one: string, more?: string) => string} */
export const plural = (number, one, more = `${one}s`) => `${count(number)} ${number === 1 ? one : more}`;

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (bytes >= 1024 && unit < units.length - 1) { bytes /= 1024; unit += 1; }
  return `${unit > 0 && bytes < 10 ? bytes.toFixed(1) : Math.round(bytes)} ${units[unit]}`;
}

/** @type {(seconds: number) => string} */
export function time(seconds) {
  if (seconds < 60) return `${Math.max(0, Math.round(seconds))} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** @type {Record<string, string>} */
const TONES = {healthy: "good", degraded: "warn", critical: "bad"};
/** @type {Record<string, string>} */
const HEADLINES = {
  no_master: "No master is elected",
  files_lost: "Files cannot be read",
  older_state: "The metadata is outdated",
  metadata_damaged: "The metadata is damaged",
  masters_full: "The masters’ disks are full",
  nodes_full: "The cluster is full",
  too_few_nodes: "Too few nodes accept writes",
  no_spare_chunk: "Files have no spare chunk",
};

/** @type {(health: Json) => string} The master computes the health and lists the most severe problem first. */
const headline = health => HEADLINES[health.problems[0]?.kind] || `The cluster is ${health.level}`;

/** @type {(cluster: Json) => Part} */
function lost_files(cluster) {
  const lost = cluster.redundancy.lost || 0;
  /** @type {string[]} */
  const names = cluster.lost_keys.slice(0, 5);
  if (lost === 0) return null;
  if (names.length === 0) return el("p", {}, "Only administrators can see the names of unreadable files. Run cairn status to list them.");
  const list = names.flatMap((name, index) => [index > 0 ? ", " : "", el("bdi", {}, JSON.stringify(name))]);
  const label = cluster.versioning?.lost_blobs > 0 ? "Unreadable in at least one version: " : "Unreadable: ";
  return el("p", {}, label, ...list, lost > names.length ? ` and ${count(lost - names.length)} more` : "");
}

/** @type {(losses: Json) => Element} Only administrators receive the mount, the key and the cause. */
function lost_writes({host, mount, count, last_at, last_key, last_cause}) {
  const lost = ` has lost ${plural(count, "write")}, the last at ${last_at}`, style = {class: "notice bad"};
  if (!last_key) return el("p", style, `A mount${lost}. Run cairn status as an administrator for details.`);
  return el("p", style, "The mount ", user_text(`${host}:${mount}`), `${lost} to `,
    user_text(JSON.stringify(last_key)), ": ", user_text(last_cause));
}

/** @type {(view: Json) => Part[]} */
function verdict(view) {
  const {health, cluster} = view;
  /** @type {Part[]} */
  const parts = [el("h1", {class: health.level === "healthy" ? "" : TONES[health.level]}, headline(health))];
  for (const problem of health.problems) parts.push(el("p", {class: `notice ${TONES[problem.level]}`}, problem.message));
  if (!cluster) return parts;
  parts.push(lost_files(cluster), ...cluster.lost_writes.map(lost_writes));
  for (const warning of [...cluster.queue_warnings, ...cluster.pool_warnings ?? []]) parts.push(el("p", {class: "notice warn"}, warning));
  const unfinished = cluster.unfinished_versions.count;
  if (unfinished > 0) {
    const text = `Writers have left ${plural(unfinished, "unfinished version")}. Run cairn status for the next steps.`;
    parts.push(el("p", {class: "notice warn"}, text));
  }
  const most = cluster.layout ? Number(cluster.layout.split("+")[1]) : 0;
  const spares = Object.keys(cluster.redundancy).filter(spare => spare !== "lost").map(Number).sort((a, b) => b - a);
  parts.push(el("p", {}, `May fail: ${[cluster.may_fail.summary, ...cluster.may_fail.notes].join("; ")}.`));
  if (cluster.free_space_limited_by) parts.push(el("p", {}, `The free space is limited by ${cluster.free_space_limited_by}.`));
  /** @type {(spare: number | "lost") => string} */
  const tone_of = spare => spare === "lost" || (spare === 0 && most > 0) ? "--bad" : spare < most ? "--warn" : "--good";
  /** @type {[number | "lost", number][]} */
  const kinds = [...spares, /** @type {const} */ ("lost")].map(spare => [spare, cluster.redundancy[spare] || 0]);
  const bar = el("div", {class: "spare", role: "img", "aria-label": "Files by spare chunks"});
  for (const [spare, files] of kinds) {
    if (files > 0) bar.append(el("i", {style: `flex: ${files} 1 0; --tone: var(${tone_of(spare)})`}));
  }
  if (!bar.childElementCount) bar.append(el("i", {style: "flex: 1; --tone: var(--track)"}));
  /** @type {(spare: number | "lost") => string} */
  const name = spare => spare === "lost" ? "lost" : spare === 0 ? "with no spare chunk" : `with ${plural(spare, "spare chunk")}`;
  /** @type {(kind: [number | "lost", number]) => Element} */
  const entry = ([spare, files]) => el("li", {style: `--tone: var(${files > 0 ? tone_of(spare) : "--track"})`},
    `${count(files)} `, el("span", {class: "soft"}, name(spare)));
  const counting = cluster.counting || [];
  if (!counting.includes("redundancy")) parts.push(bar, el("ul", {class: "key"}, ...kinds.map(entry)));
  /** @type {Json[]} */
  const essential = cluster.essential_domains ?? [];
  for (const domain of essential) parts.push(el("p", {}, `${domain.message}.`));
  for (const domain of cluster.failure_domains) {
    const risk = `The data of ${plural(domain.endangered_blobs, "file")} would not survive the loss of a ${domain.level}.`;
    if (domain.endangered_blobs > 0) parts.push(el("p", {}, risk));
  }
  if (cluster.host_limitation) parts.push(el("p", {}, `${cluster.host_limitation}.`));
  if (counting.length > 0) parts.push(el("p", {class: "soft"}, `Still counting: ${counting.join(", ").replace("_", " ")}.`));
  else if (cluster.counts_age_s) parts.push(el("p", {class: "soft"}, `Some counts are ${time(cluster.counts_age_s)} old and may be out of date.`));
  return parts;
}

/** @type {(title: string, ...notes: Part[]) => Element} */
const heading = (title, ...notes) => el("h2", {}, `${title} `, el("span", {class: "soft"}, ...notes));
/** @type {(left: Part, right: Part) => Element} */
const pair = (left, right) => el("div", {class: "pair"}, left, right);
/** @type {(text: string) => Element} Keeps right-to-left text from reordering its neighbours. */
const user_text = text => el("bdi", {title: text}, text);
/** @type {(one: string, other: string) => number} */
const by_name = new Intl.Collator("en", {numeric: true}).compare;

/** @type {(fraction: number, tone?: string) => Element} */
export function meter(fraction, tone) {
  const width = (100 * Math.min(1, fraction || 0)).toFixed(1);
  return el("span", {class: "fill"}, el("i", {style: `width: ${width}%; --tone: var(--${tone || "stone"})`}));
}

/** @type {Map<string, boolean>} The user's choice for each `details` element, which must survive a refresh. */
const expanded = new Map();

/** @type {(key: string, starts_open: boolean, summary: Element, ...parts: Part[]) => Element} */
function expandable(key, starts_open, summary, ...parts) {
  const details = /** @type {HTMLDetailsElement} */ (el("details", {}, summary, ...parts));
  details.open = expanded.get(key) ?? starts_open;
  summary.id = `expand-${encodeURIComponent(key)}`;
  summary.addEventListener("click", () => expanded.set(key, !details.open));
  return details;
}

/** @type {(key: string, hidden: number, ...parts: Part[]) => Part} */
const more = (key, hidden, ...parts) =>
  hidden > 0 ? expandable(key, false, el("summary", {class: "soft item"}, `${count(hidden)} more`), ...parts) : null;

/** @type {(line: Json) => boolean} */
const is_up = line => !["dead", "suspect", "maintenance"].includes(line.state);
/** @type {(item: {tone: string}) => number} */
const severity = item => ["warn", "bad"].indexOf(item.tone);

/** @type {(node: Json, devices: Json[]) => Disk[]} Omits the usage of a node that is down, since it is stale. */
function disks_of(node, devices) {
  const states = [...new Set([node.state, node.intended, ...(node.slow ? ["slow"] : [])])];
  const state = states.filter(state => state !== "active").join(", ");
  const names = [...new Set([...devices.map(device => device.name), ...node.offline_devices])];
  const {path, device: drive, serial} = node.disk ?? {};
  const pool = node.pool && `pool ${node.pool}${node.next_pool ? ` → ${node.next_pool}` : ""}`;
  const location = [pool, path, drive, serial && `serial ${serial}`].filter(Boolean).join(" · ");
  return (names.length > 0 ? names : [""]).map(name => {
    const is_offline = node.offline_devices.includes(name);
    const device = is_up(node) && !is_offline ? devices.find(device => device.name === name) : undefined;
    const {used_bytes = 0, limit_bytes = 0} = device ?? {};
    const needs_attention = state || used_bytes > NEARLY_FULL * limit_bytes;
    return {
      name: names.length > 1 ? `${node.name} · ${name}` : node.name,
      state: is_offline && is_up(node) ? "offline" : state,
      tone: is_offline || node.state === "dead" ? "bad" : needs_attention ? "warn" : "",
      location, used_bytes, limit_bytes, encryption: device ? node.encryption : "unknown",
    };
  });
}

/** @type {(encryption: string) => string} */
const encryption_note = encryption => ["none", "unknown"].includes(encryption) ? "" : " · encrypted";

/** @type {(disk: Disk) => Element} */
function disk_item({name, location, state, tone, used_bytes, limit_bytes, encryption}) {
  const usage = limit_bytes > 0 ? `${size(used_bytes)} of ${size(limit_bytes)}` : "usage unknown";
  return el("li", {},
    pair(el("span", {}, user_text(name), " ", el("span", {class: tone}, state)),
      el("small", {}, usage + encryption_note(encryption))),
    meter(used_bytes / limit_bytes, tone), location ? el("small", {}, user_text(location)) : null);
}

/** @typedef {{name: string, nodes: Json[], disks: Disk[], tone: string}} Host */

/** @type {(view: Json) => Host[]} Groups the nodes by host, and lists hosts with faults first. */
function hosts_of(view) {
  /** @type {Map<string, Json[]>} */
  const groups = new Map();
  for (const node of view.cluster.nodes) {
    const name = node.host || node.address.replace(/:\d+$/, "");
    groups.set(name, [...(groups.get(name) || []), node]);
  }
  return [...groups].map(([name, nodes]) => {
    const disks = nodes.flatMap(node => disks_of(node, view.devices[node.id] || []));
    disks.sort((one, other) => severity(other) - severity(one));
    return {name, nodes, disks, tone: disks[0].tone};
  }).sort((one, other) => severity(other) - severity(one) || by_name(one.name, other.name));
}

/** @type {(host: Host, starts_open: boolean) => Element} */
function host_card({name, nodes, disks, tone}, starts_open) {
  /** @type {(field: "used_bytes" | "limit_bytes") => number} */
  const sum = field => disks.reduce((bytes, disk) => bytes + disk[field], 0);
  const used = sum("limit_bytes") > 0 ? `, ${Math.round(100 * sum("used_bytes") / sum("limit_bytes"))} % used` : "";
  const labels = new Set(nodes.flatMap(node => node.locality.split(",")).filter(label => label !== `host=${name}`));
  const summary = el("summary", {},
    el("b", {}, user_text(name)), el("span", {class: "soft"}, plural(disks.length, "disk") + used));
  /** @type {(disks: Disk[]) => Element} */
  const list = disks => el("ul", {class: "disks"}, ...disks.map(disk_item));
  return el("li", {class: "host", style: tone && `--edge: var(--${tone})`},
    expandable(`host ${name}`, starts_open || tone !== "", summary,
      el("small", {}, [...labels].filter(Boolean).join(", ")), list(disks.slice(0, VISIBLE_DISKS)),
      more(`disks ${name}`, disks.length - VISIBLE_DISKS, list(disks.slice(VISIBLE_DISKS)))));
}

/** @type {(view: Json) => Part[]} */
function hosts(view) {
  if (!view.cluster) return [];
  const {nodes, encryption} = view.cluster, all = hosts_of(view);
  const is_small = all.flatMap(host => host.disks).length <= VISIBLE_DISKS;
  /** @type {(hosts: Host[]) => Element} */
  const grid = hosts => el("ul", {class: "hosts"}, ...hosts.map(host => host_card(host, is_small)));
  const policy = encryption.required ? " · encryption required" : "";
  return [heading("Hosts", `${nodes.filter(is_up).length} of ${plural(nodes.length, "node")} up${policy}`),
    grid(all.slice(0, VISIBLE_HOSTS)), more("hosts", all.length - VISIBLE_HOSTS, grid(all.slice(VISIBLE_HOSTS)))];
}

/** @type {(space: Json, free_bytes: number) => Part[]} The whole bar is the used and the free space. */
function accounts(space, free_bytes) {
  const all = ["files", "noncurrent", "history", "snapshots", "uploads", "reclaimable"]
    .map(use => [use, space[`${use}_bytes`]]).filter(([use, bytes]) => use !== "noncurrent" || bytes > 0);
  /** @type {(account: (string | number)[]) => Element} */
  const part = ([use, bytes]) => el("i", {style: `flex: ${bytes} 1 0; --tone: var(--${use})`});
  /** @type {(account: any[]) => Element} */
  const entry = ([use, bytes]) =>
    el("li", {style: `--tone: var(--${use})`}, `${size(bytes)} `, el("span", {class: "soft"}, use));
  const parts = [...all, ["track", space.used_bytes > 0 ? free_bytes : 1]].filter(([, bytes]) => bytes > 0);
  return [el("div", {class: "spare", role: "img", "aria-label": "Used space by account, and free space"}, ...parts.map(part)),
    el("ul", {class: "key"}, ...all.map(entry))];
}

/** @type {(view: Json) => Part[]} */
function space({cluster}) {
  if (!cluster) return [];
  const is_counting = cluster.counting.includes("space"), is_known = cluster.space && !is_counting;
  const age = cluster.counts_age_s ? ` · counted up to ${time(cluster.counts_age_s)} ago` : "";
  const used = is_known ? `${size(cluster.space.used_bytes)} used, ` : "";
  const stored = cluster.counting.includes("totals")
    ? "Still counting the files" : `${size(cluster.stored_bytes)} in ${plural(cluster.keys, "file")}`;
  const staleness = el("span", {class: "warn"}, is_counting ? " · still counting" : age);
  const lacks_nodes = cluster.older_state || cluster.health.problems.some((/** @type {Json} */ {kind}) => kind === "too_few_nodes");
  const free = lacks_nodes ? "free space unknown until more nodes are writable" : `${size(cluster.free_bytes)} free`;
  return [heading("Space", `${used}${free}`, staleness),
    ...(is_known ? accounts(cluster.space, cluster.free_bytes) : []),
    el("p", {}, `${stored}. ${plural(cluster.open_transactions, "file")} being written, `
      + `${plural(cluster.sessions, "client session")}.`),
    ...(cluster.history ? history_lines(cluster) : []),
    ...(cluster.versioning ? versioning_lines(cluster.versioning) : [])];
}

/** @type {(pool: Json) => Element} Only administrators receive the problem. */
function pool_item({name, layout, nodes, total_bytes, free_bytes, may_fail, unwritable, misplaced}) {
  const used = 1 - free_bytes / total_bytes, tone = unwritable || used > NEARLY_FULL ? "warn" : "";
  const waiting = `${plural(misplaced.files, "file")} (${size(misplaced.bytes)}) to move here`;
  return el("li", {class: "host"},
    pair(el("b", {}, name), el("small", {class: tone}, `${size(free_bytes)} of ${size(total_bytes)} free`)), meter(used, tone),
    el("p", {}, `${plural(nodes, "node")}, ${layout ? `layout ${layout}` : "no layout"}. May fail: ${may_fail.summary}.`),
    misplaced.files > 0 ? el("p", {class: "warn"}, waiting) : null,
    misplaced.searching ? el("p", {}, "Still searching for misplaced files.") : null,
    misplaced.problem && el("p", {class: "notice"}, user_text(misplaced.problem)));
}

/** @type {(view: Json) => Part[]} */
const pools = ({cluster}) =>
  cluster?.pools ? [heading("Pools"), el("ul", {class: "hosts"}, ...cluster.pools.map(pool_item))] : [];

/** @type {(versioning: Json) => Part[]} */
function versioning_lines({noncurrent_versions, noncurrent_bytes, delete_markers, paused_buckets}) {
  const kept = `Versioning keeps ${size(noncurrent_bytes)} in ${plural(noncurrent_versions, "noncurrent version")} `
    + `and ${plural(delete_markers, "delete marker")}.`;
  const paused = `No versions expire in ${plural(paused_buckets, "bucket")} since a restore; run cairn status.`;
  return [noncurrent_versions + delete_markers > 0 ? el("p", {}, kept) : null,
    paused_buckets > 0 ? el("p", {class: "warn"}, paused) : null];
}

/** @type {(cluster: Json) => Part[]} */
function history_lines({history, counting}) {
  const {oldest, period_ms, versions, lost_versions, cut_short, former_period_ms, grace_left_ms} = history;
  const reach = oldest ? `History of ${time(period_ms / 1000)}, back to ${oldest.slice(0, 16).replace("T", " ")} UTC`
    : period_ms > 0 ? "History starts once all masters are running" : "History is off";
  const held = counting.includes("totals") ? "" : `; ${plural(versions, "former version")}`;
  const lost = `${plural(lost_versions, "former version")} cannot be read; run cairn fsck.`;
  const cut = "The history is shorter than configured, because space was short.";
  const grace = `The former ${time(former_period_ms / 1000)} applies for another ${time(grace_left_ms / 1000)}.`;
  return [el("p", {}, `${reach}${held}.`), lost_versions > 0 ? el("p", {class: "bad"}, lost) : null,
    cut_short ? el("p", {class: "warn"}, cut) : null, grace_left_ms > 0 ? el("p", {class: "warn"}, grace) : null];
}

/** @type {(title: string, list: Json | null, row: (item: Json) => Part[], texts: Json) => Part[]} */
function listing(title, list, row, {empty, command, note}) {
  if (!list) return [heading(title), el("p", {class: "warn"}, "This list is unavailable.")];
  if (list.total === 0) return [heading(title), el("p", {}, empty)];
  const top = heading(title, count(list.total), note), hint = command ? ` Run ${command}.` : "";
  if (list.items.length === 0) return [top, el("p", {}, `Only administrators see the list here.${hint}`)];
  const rows = list.items.map((/** @type {Json} */ item) => el("div", {class: "item"}, ...row(item)));
  const omitted = list.total > rows.length ? el("p", {}, `${count(list.total - rows.length)} not shown.${hint}`) : null;
  return [top, ...rows.slice(0, VISIBLE_ITEMS),
    more(title, list.total - VISIBLE_ITEMS, ...rows.slice(VISIBLE_ITEMS), omitted)];
}

/** @type {(view: Json) => Part[]} */
function snapshots(view) {
  /** @type {(snapshot: Json) => Part[]} */
  const row = ({name, created_at_ms}) =>
    [pair(user_text(name), el("small", {}, `${time((view.at_ms - created_at_ms) / 1000)} ago`))];
  const texts = {empty: "No snapshots.", command: "cairn snapshot list"};
  return view.cluster ? listing("Snapshots", view.snapshots, row, texts) : [];
}

/** @type {(quota: Json) => Part[]} */
function quota_row({prefix, used_bytes, limit_bytes, used_keys, limit_keys, used_percent}) {
  const name = prefix ? user_text(prefix) : el("i", {}, "all keys");
  if (used_percent === null) return [pair(name, el("small", {class: "warn"}, "still counting"))];
  const limits = [limit_bytes !== null && `${size(used_bytes)} of ${size(limit_bytes)}`,
    limit_keys !== null && `${count(used_keys)} of ${plural(limit_keys, "key")}`];
  const used = used_percent / 100, tone = used >= 1 ? "bad" : used >= NEARLY_FULL ? "warn" : "";
  return [pair(name, el("small", {class: tone}, limits.filter(Boolean).join(", "))), meter(used, tone)];
}

/** @type {(view: Json) => Part[]} */
function quotas(view) {
  const note = view.full_quotas > 0 ? el("span", {class: "bad"}, ` · ${count(view.full_quotas)} full`) : null;
  const texts = {empty: "No quotas.", command: "cairn quota list", note};
  return view.cluster ? listing("Quotas", view.quotas, quota_row, texts) : [];
}

/** @type {(view: Json) => Part[]} */
function gateways(view) {
  /** @type {(gateway: Json) => Part[]} */
  const row = ({host, address}) => [pair(user_text(address), el("small", {}, host && "on ", user_text(host)))];
  const texts = {empty: "No gateway is running."};
  return view.cluster ? listing("S3 gateways", view.gateways, row, texts) : [];
}

/** @type {(queue: Json, href?: string) => Part[]} Only administrators receive the key and the problem. */
function queue_row({name, waiting, running, failed, dropped, workers, adding_existing, oldest_key, oldest_age_s, problem}, href) {
  /** @type {(files: number, state: string) => Part} */
  const fault = (files, state) => files > 0 ? el("span", {class: "warn"}, `, ${count(files)} ${state}`) : null;
  const length = `${count(waiting)}${adding_existing ? "+" : ""} waiting${running > 0 ? `, ${count(running)} running` : ""}`;
  const counts = el("small", {}, length, fault(failed, "failed"), fault(dropped, "dropped"), `, ${plural(workers, "worker")}`);
  const oldest = oldest_age_s === null ? null : el("small", {class: "oldest"}, `Oldest file: ${time(oldest_age_s)}`,
    oldest_key && ", ", oldest_key && user_text(JSON.stringify(oldest_key)));
  return [pair(href ? el("a", {href}, user_text(name)) : user_text(name), counts), oldest, problem && el("p", {class: "notice"}, problem)];
}

/** @type {(view: Json) => Part[]} The console adds `queue_urls`, by name. */
function queues({cluster, queue_urls}) {
  if (!cluster?.queues.length) return [];
  const list = {total: cluster.queues.length, items: cluster.queues.slice(0, LISTED_QUEUES)};
  return listing("Queues", list, queue => queue_row(queue, queue_urls?.get(queue.name)), {command: "cairn queue list"});
}

/** @type {(age_s: number | null | undefined) => string} */
const backup_age = age_s => typeof age_s === "number" ? `${time(age_s)} ago` : "none yet";

/** @type {(backup: Json) => string} */
function backup_proof({verify_within_s, proof_age_s}) {
  if (!verify_within_s) return "unverified";
  return typeof proof_age_s === "number" ? `verified in the last ${time(proof_age_s)}` : "not fully verified yet";
}

/** @type {(backup: Json) => Element} */
const file_backup = ({target, age_s, interval_s, running_on, error, overdue, ...proof}) => el("div", {class: "item"},
  pair(el("span", {}, "Files to ", user_text(target)),
    el("small", {class: overdue || proof.proof_overdue || proof.damaged?.length ? "warn" : ""},
      `${overdue ? "overdue, " : ""}${backup_age(age_s)}, every ${time(interval_s)}${running_on ? ", running" : ""}`,
      `, ${proof.damaged?.length ? "damaged" : backup_proof(proof)}`)),
  error ? el("p", {class: "notice"}, error) : null);

/** @type {(backup: Json) => Element} */
const metadata_backup = ({host, disks, age_s}) => el("div", {class: "item"},
  pair(el("span", {}, "Metadata on ", user_text(host)),
    el("small", {class: disks > 0 ? "" : "warn"}, backup_age(age_s), disks > 0 ? `, on ${plural(disks, "disk")}` : null)));

/** @type {(view: Json) => Part[]} */
function backups({cluster}) {
  if (!cluster) return [];
  const files = (cluster.file_backups ?? []).map(file_backup), metadata = cluster.metadata_backups.map(metadata_backup);
  return [heading("Backups"), ...files, files.length > 0 ? null : el("p", {}, "No backup of the files is scheduled."),
    ...metadata.slice(0, VISIBLE_ITEMS), more("backups", metadata.length - VISIBLE_ITEMS, ...metadata.slice(VISIBLE_ITEMS))];
}

/** @type {(item: Json) => Element} */
function rebuild({reason, chunk, segment, node, cells, total_cells}) {
  const verb = {moved: "Moving a chunk to", corrupt: "Repairing a chunk on"}[String(reason)] || "Rebuilding a chunk on";
  const done = total_cells > 0 ? cells / total_cells : 0;
  return el("li", {title: `chunk ${chunk} of segment ${segment}`},
    pair(el("span", {}, `${verb} `, user_text(node)), el("small", {}, `${Math.floor(100 * done)} %`)), meter(done));
}

/** @type {(view: Json) => Part[]} */
function repairs(view) {
  const heal = view.heal;
  if (!heal) return [];
  const lines = [];
  const working = heal.pending - heal.awaited;
  if (working > 0) {
    const rate = heal.rate_bytes_per_s > 0 ? `, at ${size(heal.rate_bytes_per_s)}/s` : "";
    const left = heal.eta_s === null ? "" : `, about ${time(heal.eta_s)} left`;
    lines.push(`${plural(working, "segment")} to repair, ${size(heal.pending_bytes)}${rate}${left}.`);
  }
  if (heal.blocked) lines.push(`Repairs are blocked: ${heal.blocked}.`);
  if (heal.unreadable > 0) lines.push(`${plural(heal.unreadable, "segment")} with too few chunks left; cairn fsck lists the affected files and nodes.`);
  if (heal.awaited > 0) {
    const when = heal.awaited_s === null ? "" : `; repair starts in ${time(heal.awaited_s)}`;
    lines.push(`${plural(heal.awaited, "segment is", "segments are")} waiting for a node that may return${when}.`);
  }
  if (heal.poorly_spread > 0) lines.push(`${plural(heal.poorly_spread, "segment")} to spread over more failure domains.`);
  if (heal.moving > 0) lines.push(`${plural(heal.moving, "segment")} to move between nodes, ${size(heal.moving_bytes)}.`);
  if (heal.counting) lines.push("Still finding the affected segments; the counts may rise.");
  if (lines.length === 0) lines.push("No repairs are pending.");
  if (heal.rebuilt_chunks > 0) lines.push(`${plural(heal.rebuilt_chunks, "chunk")} rebuilt since the last election, ${size(heal.rebuilt_bytes)}.`);
  const running = heal.items.length > 0 ? `${count(heal.items.length)} running` : "";
  return [heading("Repairs", running), ...lines.map(line => el("p", {}, line)),
    running ? el("ul", {class: "disks"}, ...heal.items.slice(0, VISIBLE_ITEMS).map(rebuild)) : null];
}

/** @type {(view: Json) => Part[]} */
function masters(view) {
  const elected = view.lease?.since_ms ? `elected for ${time((view.at_ms - view.lease.since_ms) / 1000)}` : "elected";
  /** @type {(master: Json) => Element} */
  const row = master => el("tr", {},
    el("td", {}, el("b", {}, master.name)),
    el("td", {class: master.state === "unreachable" ? "bad" : "soft"}, master.state),
    el("td", {class: "soft"}, master.address + encryption_note(master.encryption)),
    el("td", {class: "wide"}, master.elected ? elected + (master.raft_leader ? "" : ", not Raft leader") : master.raft_leader ? "Raft leader" : ""));
  const lease = view.lease ? `lease epoch ${count(view.lease.epoch)}, Raft term ${count(view.lease.term)}`
    : view.master ? "no lease" : null;
  return [heading("Masters", lease),
    el("table", {class: "rows"}, el("tbody", {}, ...view.masters.map(row)))];
}

/** @type {(known: Json[]) => Part[]} */
const unknown_masters = known =>
  known.length === 0 ? [] : masters({masters: known.map(master => ({...master, state: "unknown", elected: false, raft_leader: false}))});

/**
 * Plots one series. The pointer and the arrow keys select individual points.
 * @type {(title: string, series: (number | null)[], show: (value: number) => string, interval_s: number) => Element}
 */
function plot(title, series, show, interval_s) {
  // Use a shorter time axis until an hour of samples is available.
  const points = Math.min(3600 / interval_s, Math.max(60, series.length)), width = points - 1, height = 100;
  const peak = Math.max(0, ...series.map(value => value ?? 0)), top = peak || 1;
  /** @type {(index: number) => number} */
  const x = index => points - series.length + index;
  /** @type {(value: number | null) => number} */
  const y = value => height - 96 * (value ?? 0) / top;
  let line = "", area = "", start = -1;
  series.forEach((value, index) => {
    if (value === null) { start = -1; return; }
    line += `${start < 0 ? "M" : "L"}${x(index)} ${y(value).toFixed(1)}`;
    if (start < 0) start = index;
    const ends = index + 1 === series.length || series[index + 1] === null;
    if (ends) {
      const run = series.slice(start, index + 1).map((value, step) => `L${x(start + step)} ${y(value).toFixed(1)}`).join("");
      area += `M${x(start)} ${height}${run}L${x(index)} ${height}Z`;
    }
  });
  const latest = series.length - 1;
  const value = el("b", {}), when = el("small", {});
  const cursor = el("line", {y1: 0, y2: height, visibility: "hidden"});
  /** @type {(index: number) => void} */
  const read = index => {
    const at = series[index];
    value.textContent = at === null || at === undefined ? "–" : show(at);
    when.textContent = index === latest || index < 0 ? "now" : `${time((latest - index) * interval_s)} ago`;
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, `${x(index)}`);
    cursor.setAttribute("visibility", index === latest ? "hidden" : "visible");
  };
  let chosen = latest;
  /** @type {(index: number) => void} */
  const choose = index => { chosen = Math.min(latest, Math.max(0, index)); read(chosen); };
  const picture = el("svg", {viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true"},
    el("path", {class: "area", d: area}), el("path", {d: line}), cursor);
  const figure = el("div", {class: "plot", tabindex: 0, role: "group", "aria-label": `${title}, last hour; use the arrow keys to select a point`},
    el("div", {}, el("span", {}, title), value), picture,
    el("div", {}, el("small", {}, `${time(points * interval_s)}, peak ${show(peak)}`), when));
  picture.addEventListener("pointermove", event => {
    const box = picture.getBoundingClientRect();
    choose(Math.round((/** @type {PointerEvent} */ (event).clientX - box.left) / box.width * width) - (points - series.length));
  });
  picture.addEventListener("pointerleave", () => choose(latest));
  figure.addEventListener("blur", () => choose(latest));
  figure.addEventListener("keydown", event => {
    const {key} = /** @type {KeyboardEvent} */ (event);
    const step = {ArrowLeft: -1, ArrowRight: 1, Home: -series.length, End: series.length}[key];
    if (step) { event.preventDefault(); choose(chosen + step); }
  });
  read(latest);
  return figure;
}

/** @type {(view: Json) => Part[]} */
function throughput(view) {
  // Only a master samples the throughput.
  if (!view.master) return [];
  /** @type {(name: string) => (number | null)[]} */
  const series = name => view.throughput.map((/** @type {Json | null} */ point) => point?.[name] ?? null);
  /** @type {(bytes: number) => string} */
  const rate = bytes => `${size(bytes)}/s`;
  return [el("h2", {}, "Throughput in the last hour"), el("div", {class: "plots"},
    plot("Read from nodes", series("read"), rate, view.point_interval_s),
    plot("Written to nodes", series("written"), rate, view.point_interval_s),
    plot("Metadata changes", series("changes"), value => `${count(value)}/s`, view.point_interval_s))];
}

/** @type {(view: Json) => Part[]} */
function events(view) {
  if (view.events.length === 0) return [];
  /** @type {(event: Json) => Element} */
  const row = event => el("tr", {},
    el("td", {class: "when", title: new Date(event.at_ms).toISOString()}, `${time((view.at_ms - event.at_ms) / 1000)} ago`),
    el("td", {}, el("b", {}, event.node), ` ${event.what.replaceAll("-", " ")}`),
    el("td", {class: "soft wide"}, event.detail));
  return [el("h2", {}, "Recent events"), el("table", {class: "rows"}, el("tbody", {}, ...view.events.map(row)))];
}

const SECTIONS = {verdict, hosts, repairs, space, pools, backups, queues, snapshots, quotas, gateways, masters, throughput, events};

/** @type {(view: Json) => string} Names the cluster, the responding daemon and its version. */
export const source_of = view =>
  [view.cluster?.cluster.slice(0, 8), view.master, view.version].filter(Boolean).join(" · ");

/**
 * Adds the sections to `root`, and returns the functions that fill them.
 * @param {HTMLElement} root
 * @returns {{show: (view: Json) => void, show_failure: (title: string, advice: string) => void}}
 */
export function status_sections(root) {
  const sections = Object.fromEntries(Object.keys(SECTIONS).map(id => [id, el("section", {id})]));
  const {verdict, hosts, repairs, space, pools, backups, queues, snapshots, quotas, gateways, masters, throughput, events} = sections;
  verdict.setAttribute("aria-live", "polite");
  root.classList.add("status");
  root.append(verdict, hosts, repairs, space, pools, backups, queues, el("div", {class: "columns"}, snapshots, quotas, gateways),
    masters, throughput, events);
  /** @type {Map<string, string>} */
  const shown = new Map();
  /** @type {Json[]} */
  let last_masters = [];
  return {
    show(view) {
      last_masters = view.masters;
      for (const [id, build] of Object.entries(SECTIONS)) {
        const section = sections[id], parts = build(view).filter(part => part instanceof Element);
        const text = parts.map(part => part.outerHTML).join("");
        // Keep unchanged sections, and a plot that the user is inspecting, to preserve focus and selection.
        if (text === shown.get(id) || (id === "throughput" && section.querySelector(":focus, svg:hover"))) continue;
        shown.set(id, text);
        const focused = section.querySelector("summary:focus");
        section.replaceChildren(...parts);
        if (focused) document.getElementById(focused.id)?.focus({preventScroll: true});
      }
    },
    // The last states may all be wrong now, so only the names of the masters stay.
    show_failure(title, advice) {
      shown.clear();
      for (const section of Object.values(sections)) section.replaceChildren();
      masters.append(...unknown_masters(last_masters).filter(part => part instanceof Element));
      verdict.replaceChildren(el("h1", {class: "bad"}, title), el("p", {}, advice));
    },
  };
}

/** @type {(id: string) => HTMLElement} */
const by_id = id => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(tone: string, title: string) => void} */
function show_in_tab(tone, title) {
  document.title = `${title} – Cairn`;
  const colour = {good: "%233f7d5e", warn: "%23d08a1d", bad: "%23c8412b"}[tone];
  /** @type {(y: number, width: number) => string} */
  const stone = (y, width) => `%3Crect x='${8 - width / 2}' y='${y}' width='${width}' height='4' rx='2'/%3E`;
  const svg = `%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16' fill='${colour}'%3E`;
  by_id("icon").setAttribute("href", `data:image/svg+xml,${svg}${stone(1.5, 5)}${stone(6, 9)}${stone(10.5, 14)}%3C/svg%3E`);
}

/** Keeps a master's own page current. @returns {Promise<never>} */
export async function watch_master() {
  const sections = status_sections(by_id("status")), pulse = by_id("pulse");
  let last_response_ms = 0;
  for (;;) {
    try {
      const response = await fetch("status", {signal: AbortSignal.timeout(8000)});
      if (!response.ok) throw new Error(`${response.status}`);
      const view = await response.json();
      sections.show(view);
      by_id("where").textContent = source_of(view);
      show_in_tab(TONES[view.health.level], headline(view.health));
      last_response_ms = Date.now();
      pulse.textContent = "live"; pulse.className = "";
    } catch {
      pulse.textContent = last_response_ms ? `no response for ${time((Date.now() - last_response_ms) / 1000)}` : "no response";
      pulse.className = "bad";
      const title = "This master is not responding";
      sections.show_failure(title, "The cluster’s health is unknown. Open the page of another master, or run cairn status.");
      show_in_tab("bad", title);
    }
    await new Promise(resolve => setTimeout(resolve, REFRESH_MS));
  }
}
