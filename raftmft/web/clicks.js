// Delays updates from the node during a click. If a button moves between press and release, the click is lost.

const POLL_MS = 50;
/** A button can stay pressed, for example under a context menu, and must not keep the page out of date. */
const MAX_POLLS = 60;

const isPressed = () => document.querySelector(":is(a, button, summary, tr.opens, [type=checkbox]):active") !== null;
const waiting = [];

function poll(count) {
  if (isPressed() && count < MAX_POLLS) setTimeout(poll, POLL_MS, count + 1);
  else waiting.splice(0).forEach((update) => update());
}

/** Calls `update` now, or after the click that is in progress. Updates keep their order. */
export function afterClick(update) {
  if (waiting.push(update) === 1) poll(0);
}
