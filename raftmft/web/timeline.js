// The timeline of a file: one entry for each step, and the buttons for a delivery that has not succeeded.

import { ask } from "./api.js";
import { html } from "./preact.js";
import { T } from "./texts.js";
import { badge, buttons, icon, link, text, when } from "./widgets.js";

const WORDS = T.transfers;
const MAX_EVENTS_ASKED = 20;
const TONES = { ok: "good", failed: "bad", retrying: "warn", pending: "busy" };
const ICONS = {
  uploaded: "upload", downloaded: "download", scanned: "shield", renamed: "link", moved: "link", copied: "file",
  action: "bolt", replaced: "history", restored: "history", deleted: "idle", expired: "archive",
};

/** Maps each event to its last step. */
const lastSteps = (steps) => new Map(steps.filter(({ event }) => event).map((step) => [step.event, step]));

/**
 * Returns the present state of the events whose last attempt did not succeed, by ID: "waiting", "failed", "done" or
 * "dropped". The timeline cannot tell, because it has attempts only.
 */
export async function unfinishedEvents(steps) {
  const ids = [...lastSteps(steps).values()].filter(({ state }) => state !== "ok").map(({ event }) => event);
  const stateOf = (id) =>
    ask("GET", `/events/${id}`).then(({ state }) => state, ({ status }) => (status === 404 ? "dropped" : undefined));
  return new Map(await Promise.all(ids.slice(-MAX_EVENTS_ASKED).map(async (id) => [id, await stateOf(id)])));
}

/** `shown` is the ID of the transfer whose page this is. `events` comes from `unfinishedEvents`. */
export function Timeline({ steps, label, shown, events }) {
  const last = lastSteps(steps);
  const entry = (step) => {
    const isLastAttempt = events && last.get(step.event) === step && step.state !== "ok";
    const now = isLastAttempt && events.get(step.event);
    const title = step.step === "downloaded" && step.state !== "ok" ? WORDS.failedDownload : WORDS.steps[step.step];
    const symbol = step.state === "ok" ? ICONS[step.step] : TONES[step.state];
    return html`
      <li class=${TONES[step.state]} data-step=${step.step}>
        <span class="dot">${icon(symbol)}</span>
        <div class="heading">
          <strong>${title ?? step.step}</strong>
          ${step.state !== "ok" && badge(step.state)}
          ${when(step.time)}
        </div>
        <p>${text(step.text)}</p>
        ${now === "dropped" && html`<p class="note">${WORDS.dropped}</p>`}
        ${now === "waiting" && step.state === "failed" && html`<p class="note">${WORDS.queued}</p>`}
        <div class="buttons">
          ${isLastAttempt && now !== "dropped" && now !== "done" && html`
            ${buttons(["eventRetry"], { id: step.event }, T.events.about(step.event))}
            ${link(WORDS.toEvent, "event", { id: step.event })}`}
          ${step.transfer && step.transfer !== shown && link(WORDS.toTransfer, "transfer", { id: step.transfer })}
        </div>
      </li>`;
  };
  return html`<ol class="timeline card" aria-label=${label}>${steps.map(entry)}</ol>`;
}
