// Keeps the token in the storage of its tab, and shares it with the other tabs. There are no cookies.
//
// The browser's lasting storage has only a random mark. A token counts while its tab has the same mark, so signing out
// also ends the tabs that miss the event, because they are closed, frozen or on another page.

// Consoles under different subpaths of one host share the storage.
const TOKEN_ITEM = `cairn-token ${location.pathname}`;
const MARK_ITEM = `cairn-mark ${location.pathname}`;
// A new tab waits this long for a token before it shows the sign-in form. A later one still signs it in.
const HANDOVER_MS = 500;

const tabs = new BroadcastChannel(TOKEN_ITEM);

/** @type {(value: string, mark: string) => void} */
function keep(value, mark) {
  sessionStorage.setItem(TOKEN_ITEM, value);
  sessionStorage.setItem(MARK_ITEM, mark);
}

/** @type {() => boolean} */
const is_revoked = () => token.get() !== null && sessionStorage.getItem(MARK_ITEM) !== (localStorage.getItem(MARK_ITEM) ?? "");

const offer = () => tabs.postMessage({value: token.get(), mark: sessionStorage.getItem(MARK_ITEM)});

export const token = {
  /** @type {() => string | null} */
  get: () => sessionStorage.getItem(TOKEN_ITEM),
  /** @type {(value: string) => void} Signs in every tab. */
  set: value => {
    const mark = localStorage.getItem(MARK_ITEM) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
    localStorage.setItem(MARK_ITEM, mark);
    keep(value, mark);
    offer();
  },
  /** @type {() => void} Affects only this tab. */
  forget: () => { for (const item of [TOKEN_ITEM, MARK_ITEM]) sessionStorage.removeItem(item); },
  /** @type {() => void} Makes every other tab raise `revoked`. */
  revoke: () => localStorage.removeItem(MARK_ITEM),
};

/** @type {() => Promise<unknown>} Returns once this tab has the token of another one, or none has responded. */
export async function join_other_tabs() {
  if (token.get() !== null || localStorage.getItem(MARK_ITEM) === null) return;
  tabs.postMessage({});
  return new Promise(resolve => {
    addEventListener("token", resolve, {once: true});
    setTimeout(resolve, HANDOVER_MS);
  });
}

tabs.onmessage = ({data: {value, mark}}) => {
  if (value === undefined) {
    if (token.get() !== null && !is_revoked()) offer();
  } else if (value !== token.get()) {
    keep(value, mark);
    dispatchEvent(new Event("token"));
  }
};

if (is_revoked()) token.forget();
for (const name of ["storage", "pageshow", "visibilitychange"]) {
  addEventListener(name, () => { if (is_revoked()) dispatchEvent(new Event("revoked")); });
}
