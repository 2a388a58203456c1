// Lists the buckets, and sets their quota, versioning and public access.

import {ApiError, call} from "./api.js";
import {ask} from "./dialog.js";
import {el, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {refresh, url_of, url_of_key} from "./routes.js";
import {may, session} from "./session.js";
import {count, meter, plural, size} from "./status_page.js";
import {toast} from "./toast.js";
import {badge, button, choice, empty_state, field, link_button, row_menu, table, text_input, title, view_head} from "./widgets.js";

const NEARLY_FULL = 0.9;
/** @type {[string, number][]} */
const UNITS = [["bytes", 1], ["KiB", 2 ** 10], ["MiB", 2 ** 20], ["GiB", 2 ** 30], ["TiB", 2 ** 40]];

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {Record<"limit_bytes" | "limit_keys" | "used_bytes" | "used_keys", number | null>} Quota */
/**
 * @typedef {{name: string, versioning: "off" | "enabled" | "suspended" | null, object_lock: boolean,
 *   public: "private" | "read" | "custom" | null, public_suspended: boolean, public_blocked: boolean, quota: Quota | null}} Bucket
 *   `public` is the access that applies. Null means that the access key cannot read the setting.
 */

/** @type {(question: import("./dialog.js").Question, outcome: string) => Promise<void>} */
async function change(question, outcome) {
  let was_sent = false;
  const is_done = await ask({...question, submit: closed => { was_sent = true; return question.submit?.(closed); }});
  if (is_done) toast([outcome]);
  // A change that failed may have removed one setting of several.
  if (was_sent) refresh();
}

/** @type {() => Promise<void>} */
function create() {
  const name = text_input({required: true, minLength: 3, maxLength: 63});
  const body = [field("Name", name, "Use 3 to 63 lowercase letters, digits, dots and hyphens.")];
  return change({title: "New bucket", body, confirm: "Create", submit: () => call("POST", "buckets", {name: name.value})}, "The bucket is created.");
}

/** @type {(bucket: Bucket) => Promise<void>} */
async function set_quota({name, quota}) {
  const limit = quota?.limit_bytes ?? null;
  // The largest unit that divides the limit, so that saving an untouched field changes nothing.
  const factor = limit ? UNITS.findLast(([, bytes]) => limit % bytes === 0)?.[1] ?? 1 : 2 ** 30;
  const amount = el("input", {type: "number", min: "0", step: "any", placeholder: "No limit", value: limit === null ? "" : `${limit / factor}`});
  const files = el("input", {type: "number", min: "0", placeholder: "No limit", value: `${quota?.limit_keys ?? ""}`});
  const unit = choice(UNITS, factor);
  let applies = false;
  const is_saved = await ask({
    title: `Quota of ${name}`,
    body: [el("div.copy", {}, field("Total size", amount), field("Unit", unit)), field("Number of files", files),
      el("p.soft", {}, "A write beyond a limit fails. Empty both fields to remove the quota.")],
    confirm: "Save",
    submit: async () => {
      const limit_bytes = amount.value === "" ? null : Math.round(amount.valueAsNumber * Number(unit.value));
      const limit_keys = files.value === "" ? null : files.valueAsNumber;
      if (![limit_bytes, limit_keys].every(value => Number.isSafeInteger(value ?? 0))) {
        throw new ApiError("invalid", "This limit is too large. Empty the field for no limit.");
      }
      ({applies} = await call("PUT", "bucket/quota", {name, limit_bytes, limit_keys}));
    },
  });
  if (!is_saved) return;
  toast(["The quota is saved.", !applies && " It applies once the masters have counted the files."]);
  refresh();
}

/** @type {(bucket: Bucket, enabled: boolean) => Promise<void>} */
const set_versioning = ({name}, enabled) => change({
  title: `${enabled ? "Enable" : "Suspend"} versioning of ${name}?`,
  body: [el("p", {}, enabled
    ? "Each overwrite and deletion then keeps the former version, which uses space until it is deleted. You can suspend versioning later, but not turn it off."
    : "Overwrites and deletions then keep no new versions. The existing versions stay.")],
  confirm: enabled ? "Enable" : "Suspend",
  submit: () => call("PUT", "bucket/versioning", {name, enabled}),
}, `Versioning is ${enabled ? "enabled" : "suspended"}.`);

/** @type {(bucket: Bucket, is_public: boolean) => Promise<void>} */
const set_public = (bucket, is_public) => change({
  title: `Make ${bucket.name} ${is_public ? "public" : "private"}?`,
  body: [el("p", {}, is_public ? "Anyone who reaches the S3 gateway can then download every file of this bucket, without an access key."
    : "Downloads then need an access key or a shared link."),
  (bucket.public === "custom" || bucket.public_suspended)
    && el("p.notice", {}, is_public ? "This replaces the bucket’s own policy." : "This removes the bucket’s policy and ACL.")],
  confirm: is_public ? "Make public" : "Make private",
  is_dangerous: is_public,
  submit: () => call("PUT", "bucket/public", {name: bucket.name, public: is_public}),
}, `The bucket is ${is_public ? "public" : "private"}.`);

/** @type {(quota: Quota | null) => Part[]} */
function usage(quota) {
  if (!quota) return [el("span.soft", {}, session.administrator ? "no quota" : "")];
  const {limit_bytes, limit_keys, used_bytes, used_keys} = quota;
  const limits = [
    limit_bytes !== null && `${used_bytes === null ? "?" : size(used_bytes)} of ${size(limit_bytes)}`,
    limit_keys !== null && `${used_keys === null ? "?" : count(used_keys)} of ${plural(limit_keys, "file")}`,
  ];
  /** @type {(used: number | null, limit: number | null) => number} */
  const share = (used, limit) => limit === null ? 0 : limit === 0 ? 1 : (used ?? 0) / limit;
  const used = Math.max(share(used_bytes, limit_bytes), share(used_keys, limit_keys));
  return [limits.filter(Boolean).join(", "), meter(used, used >= 1 ? "bad" : used >= NEARLY_FULL ? "warn" : "")];
}

/** @type {(bucket: Bucket) => (Part | Part[])[]} */
function row(bucket) {
  const {name, versioning} = bucket, prefix = `${name}/`, is_versioned = versioning === "enabled";
  const may_publish = bucket.public !== null && may("publish", prefix);
  return [
    el("a", {href: url_of_key(prefix)}, icon("bucket"), user_text(name)),
    [bucket.public !== null && badge({private: "private", read: "public", custom: "partly public"}[bucket.public], bucket.public === "private" ? "" : "warn"),
      (bucket.public_suspended || (bucket.public_blocked && bucket.public === "private")) && badge(bucket.public_suspended ? "public access suspended" : "public access blocked"),
      is_versioned && badge("versioning", "good"), versioning === "suspended" && badge("versioning suspended"),
      bucket.object_lock && badge("object lock", "good")],
    usage(bucket.quota),
    row_menu(name, [
      session.administrator && {label: "Set quota", run: () => set_quota(bucket)},
      versioning !== null && !bucket.object_lock && may("write", prefix) && may("delete", prefix) && (!is_versioned || may("manage_versions", prefix))
        && {label: is_versioned ? "Suspend versioning" : "Enable versioning", run: () => set_versioning(bucket, !is_versioned)},
      may_publish && !bucket.public_blocked && bucket.public !== "read" && {label: "Make public", run: () => set_public(bucket, true)},
      may_publish && (bucket.public !== "private" || bucket.public_suspended) && {label: "Make private", run: () => set_public(bucket, false)},
    ]),
  ];
}

/** @type {import("./routes.js").View} */
export async function buckets_view(query, signal) {
  /** @type {{buckets: Bucket[], next: string | null, public_allowed: boolean}} */
  const {buckets, next, public_allowed} = await call("GET", "buckets", {after: query.get("after")}, {signal});
  // A right that starts inside a bucket cannot create one, and a right on one bucket can create only that.
  const may_create = session.administrator || session.grants.some(({prefix, write}) =>
    write && !prefix.slice(0, -1).includes("/") && buckets.every(({name}) => `${name}/` !== prefix));
  return {
    title: "Buckets",
    content: [
      view_head(title("Buckets"), link_button("Unfinished uploads", url_of("uploads")),
        may_create && button({label: "New bucket", icon: "plus", tone: "primary", run: create})),
      el("p.lead", {}, "A bucket is a top-level directory that S3 clients can use.", !public_allowed && " This cluster allows no public access."),
      buckets.length === 0
        ? empty_state("bucket", "There are no buckets", may_create ? "Create one to use S3 clients and to share files by link." : "Ask an administrator to create one.")
        : table("buckets", {name: "Name", effects: "Settings", usage: "Quota", actions: ""}, buckets.map(row)),
      el("div.pages", {}, query.has("after") && link_button("First page", url_of("buckets")),
        next !== null && link_button("Next page", url_of("buckets", {after: next}))),
    ],
  };
}
