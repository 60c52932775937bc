// The timeline of a file: one entry for each step, and the buttons for a delivery that has not succeeded.

import { MANAGER } from "./actions.js";
import { ask } from "./api.js";
import { decisionsOf, ROW_TONES } from "./deliveries.js";
import { html, Panel, useContext } from "./preact.js";
import { T } from "./texts.js";
import { badge, buttons, icon, link, text, when } from "./widgets.js";

const WORDS = T.transfers;
const MAX_EVENTS_ASKED = 20;
const TONES = { ...ROW_TONES, ok: "good", pending: "busy", waiting: "busy", superseded: "warn" };
const ICONS = {
  uploaded: "upload", downloaded: "download", scanned: "shield", renamed: "link", moved: "link", copied: "file",
  action: "bolt", replaced: "history", restored: "history", deleted: "idle", expired: "archive", resent: "history",
  requested: "bolt", shared: "link", as2: "file", mdn: "shield", unmatched: "idle",
};

/** Maps each event to its last step. */
const lastSteps = (steps) => new Map(steps.filter(({ event }) => event).map((step) => [step.event, step]));

/**
 * Returns the events of a timeline as they are now, by ID. The timeline has only their attempts, so it cannot tell
 * whether a failed one was retried or dropped. An event that no longer exists has the state "dropped".
 */
export async function eventsOf(steps) {
  const isOk = ({ state }) => state === "ok";
  const asked = [...lastSteps(steps).values()].sort((a, b) => isOk(a) - isOk(b)).slice(0, MAX_EVENTS_ASKED);
  const load = (id) => ask("GET", `/events/${id}`).catch(({ status }) => (status === 404 ? { state: "dropped" } : {}));
  return new Map(await Promise.all(asked.map(async ({ event }) => [event, await load(event)])));
}

/** Returns whether an event is still running, or has completed an action since the timeline was loaded. */
export const lacksSteps = (steps, events) => [...events].some(([id, { state, actions_done }]) =>
  state === "waiting" || actions_done > steps.filter((step) => step.event === id && step.state === "ok").length);

/** `shown` is the ID of the transfer whose page this is. `events` comes from `eventsOf`. */
export function Timeline({ steps, label, shown, events }) {
  const seesMessages = useContext(Panel).role !== MANAGER;
  const last = lastSteps(steps);
  const entry = (step) => {
    const isLastAttempt = events && last.get(step.event) === step && step.state !== "ok";
    const now = isLastAttempt && events.get(step.event)?.state;
    const title = step.step === "downloaded" && step.state !== "ok" ? WORDS.failedDownload : WORDS.steps[step.step];
    const symbol = step.state === "ok" ? ICONS[step.step] : TONES[step.state];
    return html`
      <li class=${step.step === "unmatched" ? "idle" : TONES[step.state]} data-step=${step.step}>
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
            ${buttons(decisionsOf(events.get(step.event) ?? {}) ?? ["eventRetry"], { id: step.event }, T.events.about(step.event))}
            ${link(WORDS.toEvent, "event", { id: step.event })}`}
          ${step.step === "as2" && seesMessages && link(T.as2.toMessage, "as2-message", { id: step.index })}
          ${step.transfer && step.transfer !== shown && link(WORDS.toTransfer, "transfer", { id: step.transfer })}
        </div>
      </li>`;
  };
  return html`<ol class="timeline card" aria-label=${label}>${steps.map(entry)}</ol>`;
}
