// Remembers how far each entry of the browser's history was scrolled. The browser would restore that before the view
// has loaded, when the page is still too short.

const MOST_ENTRIES = 200;

/** @type {Map<number, number>} */
const positions = new Map();
let is_paused = false;

history.scrollRestoration = "manual";
addEventListener("scroll", () => {
  if (is_paused) return;
  if (!history.state?.entry) history.replaceState({entry: Math.random()}, "");
  positions.delete(history.state.entry);
  positions.set(history.state.entry, scrollY);
  if (positions.size > MOST_ENTRIES) positions.delete([...positions.keys()][0]);
});

/** Call this when the URL has changed, while the former view is still shown. */
export function leave_position() {
  is_paused = true;
}

/** Call this when a view is shown. A new one starts at its top, unless the user has returned to it. */
export function restore_position() {
  if (is_paused) scrollTo(0, positions.get(history.state?.entry) ?? 0);
  is_paused = false;
}
