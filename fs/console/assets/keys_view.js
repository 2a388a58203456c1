// Lists, creates, rotates and disables access keys.

import {ApiError, call} from "./api.js";
import {ask} from "./dialog.js";
import {el, fill, user_text} from "./dom.js";
import {icon} from "./icons.js";
import {refresh} from "./routes.js";
import {now_ms, session, sign_in} from "./session.js";
import {toast} from "./toast.js";
import {badge, button, checkbox, choice, copy_field, empty_state, field, row_menu, table, text_input, title, view_head, when} from "./widgets.js";

const DAY_MS = 86_400_000;
/** @type {[string, number][]} */
const LIFETIMES_MS = [["Never", 0], ["In 1 day", DAY_MS], ["In 30 days", 30 * DAY_MS], ["In 90 days", 90 * DAY_MS], ["In 1 year", 365 * DAY_MS]];
/** @type {[import("./session.js").Right, string][]} */
const RIGHTS = [["read", "read"], ["list", "list"], ["write", "write"], ["delete", "delete"], ["publish", "publish"], ["manage_versions", "manage versions"]];

/** @typedef {import("./dom.js").Part} Part */
/** @typedef {import("./session.js").Grant} Grant */
/** @typedef {{id: string, s3_id: string, secret: string}} Secret */
/**
 * @typedef {{id: string, s3_id: string, name: string, administrator: boolean, disabled: boolean, expired: boolean,
 *   expires_at_ms: number | null, has_secret: boolean, declared: boolean, of_gateway: boolean, grants: Grant[]}} AccessKey
 */

/** @type {() => [HTMLElement, HTMLInputElement]} A stolen token alone must not yield a lasting secret. */
function confirmation() {
  const input = el("input", {type: "password", required: true, autocomplete: "current-password"});
  return [field("Your own secret", input, "Enter the secret with which you signed in."), input];
}

/** @type {(heading: string, secret: Secret) => Promise<boolean>} */
const show_secret = (heading, {s3_id, secret}) => ask({
  title: heading,
  body: [copy_field("Access key id", s3_id), copy_field("Secret", secret), el("p.notice", {}, "Copy the secret now. It is not shown again.")],
});

/** @type {() => {element: HTMLElement, value: () => Grant | null}} The value is null while the row grants nothing. */
function grant_editor() {
  const prefix = text_input({pattern: "[^\\/].*", title: "A prefix has no slash at its start."});
  const all = el("input", {onchange: () => { prefix.disabled = all.checked; }});
  const boxes = RIGHTS.map(([right]) => el("input", {checked: right === "read" || right === "list"}));
  return {
    element: el("div.grant", {}, el("div.copy", {}, field("Prefix", prefix), checkbox("All files", all)),
      el("small", {}, "A directory, such as photos/, or the start of names, such as team-*. A row without a prefix is ignored."),
      el("div.checks", {}, ...RIGHTS.map(([, label], index) => checkbox(label, boxes[index])))),
    value: () => (all.checked || prefix.value.trim() !== "") && boxes.some(box => box.checked)
      ? {prefix: all.checked ? "" : prefix.value, ...Object.fromEntries(RIGHTS.map(([right], index) => [right, boxes[index].checked]))}
      : null,
  };
}

/** @type {(grant: Grant) => string} */
const rights_text = grant => RIGHTS.filter(([right]) => grant[right]).map(([, label]) => label).join(", ");

/** @type {(is_administrator: boolean, grants: Grant[]) => Part[]} */
function summary_of(is_administrator, grants) {
  if (is_administrator) return [el("p.notice.bad", {}, "This access key can do everything, with all files and access keys.")];
  if (grants.length === 0) return [el("p.notice", {}, "This access key has no rights yet.")];
  return grants.map(grant => {
    const {prefix} = grant, start = `It can ${rights_text(grant)}: `;
    if (prefix === "" || prefix === "*") return el("p.notice.bad", {}, start, el("b", {}, "all files"), ".");
    return prefix.endsWith("*") ? el("p.notice", {}, start, "every path that starts with ", user_text(prefix.slice(0, -1)))
      : el("p.notice.safe", {}, start, "the files in ", user_text(prefix.endsWith("/") ? prefix : `${prefix}/`));
  });
}

/** @type {() => Promise<void>} */
async function create() {
  const name = text_input({required: true}), lifetime = choice(LIFETIMES_MS, 0), [confirm_field, confirm] = confirmation();
  const editors = new Set([grant_editor()]), summary = el("div.grants", {role: "status"});
  const chosen = () => administrator.checked ? [] : [...editors].flatMap(editor => editor.value() ?? []);
  const summarize = () => fill(summary, ...summary_of(administrator.checked, chosen()));
  const add = button({label: "Add a prefix", icon: "plus", tone: "quiet", run: () => {
    const editor = grant_editor();
    editor.element.append(button({label: "Remove", tone: "quiet", run: () => {
      editors.delete(editor);
      editor.element.remove();
      summarize();
      add.focus();
    }}));
    editors.add(editor);
    add.before(editor.element);
    editor.element.querySelector("input")?.focus();
  }});
  const grants = el("div.grants", {oninput: summarize}, ...[...editors].map(editor => editor.element), add);
  /** @type {HTMLInputElement} */
  const administrator = el("input", {onchange: () => { grants.hidden = administrator.checked; summarize(); }});
  summarize();
  let created = {id: "", s3_id: "", secret: ""};
  const is_done = await ask({
    title: "New access key",
    body: [el("div.copy", {}, field("Name", name), field("Expires", lifetime)),
      checkbox("Administrator, with all rights", administrator), grants, summary, confirm_field],
    confirm: "Create",
    submit: async () => {
      if (!administrator.checked && chosen().length === 0) {
        throw new ApiError("invalid", "Enter a prefix or choose “All files”, and select at least one right.");
      }
      created = await call("POST", "keys", {
        name: name.value,
        administrator: administrator.checked,
        grants: chosen(),
        expires_at_ms: lifetime.value === "0" ? null : now_ms() + Number(lifetime.value),
        confirm: confirm.value.trim(),
      });
    },
  });
  if (!is_done) return;
  refresh();
  await show_secret("The access key is ready", created);
}

/** @type {(key: AccessKey) => Promise<void>} */
async function rotate({id, name, has_secret}) {
  const [confirm_field, confirm] = confirmation();
  let rotated = {id: "", s3_id: "", secret: ""};
  const is_done = await ask({
    title: has_secret ? "Rotate the secret?" : "Add a secret?",
    body: [el("p", {}, user_text(name), " gets a new S3 secret.",
      has_secret && " The present one stops working immediately, with its sessions and shared links. This cannot be undone."), confirm_field],
    confirm: has_secret ? "Rotate" : "Add",
    submit: async () => { rotated = await call("POST", "key/rotate", {id, confirm: confirm.value.trim()}); },
  });
  if (!is_done) return;
  // Nothing is loaded before the user has the secret: a request with an ended token would close the dialog.
  await show_secret("The new secret is ready", rotated);
  if (id === session.id) await sign_in(rotated.s3_id, rotated.secret);
  refresh();
}

/** @type {(key: AccessKey, disabled: boolean) => Promise<void>} */
async function set_disabled({id, name}, disabled) {
  const [confirm_field, confirm] = confirmation();
  const is_done = await ask({
    title: disabled ? "Disable this access key?" : "Enable this access key?",
    body: [el("p", {}, "The mounts, S3 clients and shared links of ", user_text(name), disabled ? " stop working. You can enable it again." : " work again."),
      disabled && id === session.id && el("p.notice.bad", {}, "You are signed in with it. Only another administrator can enable it again."),
      !disabled && confirm_field],
    confirm: disabled ? "Disable" : "Enable",
    is_dangerous: disabled,
    submit: () => call("PUT", "key/disabled", {id, disabled, confirm: disabled ? null : confirm.value.trim()}),
  });
  if (!is_done) return;
  toast([disabled ? "Disabled " : "Enabled ", user_text(name), "."]);
  refresh();
}

/** @type {(key: AccessKey) => Promise<void>} An expired access key is also disabled, so this enables it. */
async function extend({id, name}) {
  const lifetime = choice(LIFETIMES_MS, 30 * DAY_MS), [confirm_field, confirm] = confirmation();
  const is_done = await ask({
    title: "Extend this access key?",
    body: [el("p", {}, "The mounts, S3 clients and shared links of ", user_text(name), " work again."),
      el("p.notice", {}, "This also enables an access key that was disabled on purpose. If its secret has leaked, create a new one instead."),
      field("Expires", lifetime), confirm_field],
    confirm: "Extend",
    submit: () => call("PUT", "key/disabled",
      {id, disabled: false, expires_at_ms: lifetime.value === "0" ? 0 : now_ms() + Number(lifetime.value), confirm: confirm.value.trim()}),
  });
  if (!is_done) return;
  toast(["Extended ", user_text(name), "."]);
  refresh();
}

/** @type {(grant: Grant) => HTMLElement} */
const grant_line = grant => el("div", {}, grant.prefix ? user_text(grant.prefix.endsWith("/") ? grant.prefix : `${grant.prefix}*`) : "all files", " ", el("span.soft", {}, rights_text(grant)));

/** @type {(key: AccessKey) => (Part | Part[])[]} */
const row = key => [
  el("div.named", {}, icon("key"), el("div", {}, el("b", {}, user_text(key.name)), " ", key.id === session.id && badge("you"), el("small", {}, key.s3_id))),
  key.administrator ? "administrator" : key.grants.map(grant_line),
  [key.expired ? badge("expired", "warn") : key.disabled ? badge("disabled", "bad") : badge("active", "good"),
    !key.has_secret && badge("no S3 secret"), key.declared && badge("declared"), key.of_gateway && badge("this gateway"),
    key.expires_at_ms !== null && el("small", {}, key.expired ? "ended " : "until ", when(key.expires_at_ms))],
  row_menu(key.name, key.expired ? [{label: "Extend", run: () => extend(key)}] : [
    !key.disabled && !key.declared && {label: key.has_secret ? "Rotate the secret" : "Add an S3 secret", run: () => rotate(key)},
    !key.of_gateway && {label: key.disabled ? "Enable" : "Disable", tone: key.disabled ? undefined : "danger", run: () => set_disabled(key, !key.disabled)},
  ]),
];

/** @type {import("./routes.js").View} */
export async function keys_view(_query, signal) {
  /** @type {AccessKey[]} */
  const keys = (await call("GET", "keys", {}, {signal})).keys;
  return {
    title: "Access keys",
    content: [
      view_head(title("Access keys"), button({label: "New access key", icon: "plus", tone: "primary", run: create})),
      el("p.lead", {}, "Give each person and program its own access key. Its name appears beside their changes."),
      keys.length === 0 ? empty_state("key", "There are no access keys", "Create one for each person and program.")
        : table("keys", {name: "Name and id", rights: "Rights", effects: "State", actions: ""}, keys.map(row)),
    ],
  };
}
