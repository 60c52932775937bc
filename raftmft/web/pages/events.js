// The Events page, and the page of one event.

import { mayDo } from "../actions.js";
import { ask, useAnswer, useLoaded } from "../api.js";
import { decisionsOf, hasDisabledRule, ROW_TONES } from "../deliveries.js";
import { useFollowing } from "../following.js";
import { Picker } from "../forms/controls.js";
import { html, Panel, useContext } from "../preact.js";
import { quoted, size } from "../shared/format.js";
import { T } from "../texts.js";
import { Timeline } from "../timeline.js";
import {
  badge, buttons, emptyState, facts, Filter, href, Input, link, Loaded, PAGE_ROWS, pageActions, pager, section, Table,
  text, when,
} from "../widgets.js";
import { transfersOf } from "./transfers.js";

const WORDS = T.events;
const toneOf = (event) => ROW_TONES[stateOf(event)];
const isUnstarted = ({ batch }) => batch && batch.state !== "started";
const actionsOf = (one) =>
  (one.state === "done" ? [] : decisionsOf(one) ?? [isUnstarted(one) ? "eventClose" : "eventRetry", "eventDrop"]);
const isMail = ({ rule }) => rule === ":mail";
const subjectOf = (one) => (isMail(one) ? one.facts.detail : one.facts.file || one.facts.user || one.facts.detail);
const titleOf = (one) => (one.batch ? WORDS.batch(one.batch) : `${one.facts.event} ${subjectOf(one)}`);
const problemOf = ({ error, waits_for, blocks, request, progress, superseded }) =>
  (waits_for ? T.waitsFor(waits_for)
    : [blocks && T.blocksEvents(blocks), request, progress, superseded, error].filter(Boolean).join("; "));
/** Returns whether an event is about to run, as opposed to waiting for a later attempt. */
const isRunning = (one) => stateOf(one) === "waiting" && one.batch?.state !== "open";

function stateOf(one) {
  if (one.hold) return one.hold;
  if (hasDisabledRule(one)) return "held";
  return one.state === "waiting" && one.attempts ? "retrying" : one.state;
}

export function Events({ query: { rule, state, before } }) {
  const seesRules = mayDo(useContext(Panel).role, "operator");
  const answer = useAnswer("/events", { rule, state, before, limit: PAGE_ROWS });
  useFollowing(answer, answer.value?.events.some(isRunning));
  const toRules = seesRules && html`<a class="button" href=${href("rules")}>${WORDS.toRules}</a>`;
  const show = ({ events, more, missed }) => html`
    ${missed > 0 && html`<p class="notice warn">${WORDS.lost(missed)}</p>`}
    <${Table} label=${T.pages.events} rows=${events} sort=${!more && !before} open=${({ id }) => href("event", { id })}
      tone=${toneOf} searched=${!!(rule || state || before)} empty=${emptyState(...WORDS.none, toRules)}
      select=${{ key: ({ id }) => id, about: ({ id }) => WORDS.about(id), actions: actionsOf }}
      primary=${["what", "state"]} columns=${{
        what: (_, one) => titleOf(one),
        state: (_, one) => badge(stateOf(one)),
        time: (_, one) => when(one.facts.time),
        rule: null,
        error: (_, one) => problemOf(one),
        actions: (_, one) => buttons(actionsOf(one), { id: one.id }, WORDS.about(one.id)),
      }} />
    ${pager("before", more && events.at(-1).id)}`;
  const ofRule = state === "held" ? ["eventSendHeld", "eventConfirmAll", "eventDropHeld"]
    : ["eventRetryAll", "eventDropAll"];
  const words = ["event list", state && state !== "done" && `--${state}`, rule && `--rule ${quoted(rule)}`];
  return html`
    ${pageActions(buttons(ofRule, { rule }))}
    <${Filter}>
      <${seesRules ? Picker : Input} name="rule" value=${rule} ...${seesRules && { of: "rules" }} />
      <${Input} name="state" choices=${["", "waiting", "held", "failed", "done"]} value=${state} />
    <//>
    <${Loaded} state=${answer} show=${show} words=${words.filter(Boolean).join(" ")} />`;
}

/** Loads an event, and then its attempts from the timeline of its file, which the page can do without. */
async function loadEvent(id, start) {
  const path = `/events/${encodeURIComponent(id)}`;
  const event = await ask("GET", start ? `${path}?start=${encodeURIComponent(start)}` : path);
  const { transfer } = await ask("GET", `${path}/transfer`).catch(() => ({}));
  const { timeline = [] } = transfer ? await ask("GET", `/transfers/${transfer}`).catch(() => ({})) : {};
  return { ...event, transfer, steps: timeline.filter((step) => step.event === event.id) };
}

export function Event({ query: { id = "?", start } }) {
  const seesRules = mayDo(useContext(Panel).role, "operator");
  const state = useLoaded(`event ${id} ${start}`, () => loadEvent(id, start));
  useFollowing(state, state.value?.state === "waiting");
  const show = (one) => {
    const { event, time, user, senders, file, address, detail, size: bytes } = one.facts;
    const toRule = isMail(one) ? link(one.rule, "mail") : link(one.rule, "rule", { name: one.rule });
    const values = {
      rule: seesRules && one.rule !== ":mdn" ? toRule : one.rule, trigger: event, time: when(time),
      ...(senders && senders !== user ? { senders } : { user }),
      path: file, size: file && size(one.batch?.size ?? bytes), client_address: address, what: detail, member: one.member,
      actions_done: String(one.actions_done), failed_attempts: one.attempts, next_attempt: one.due && when(one.due),
      id: String(one.id), files: !one.files?.length && one.facts.names?.replaceAll("\n", ", "),
    };
    const toFile = one.transfer ? link(WORDS.toTransfer, "transfer", { id: one.transfer })
      : file && link(WORDS.toTransfers, "transfers", transfersOf(file));
    return html`
      ${pageActions(buttons(actionsOf(one), { id: one.id }, WORDS.about(one.id)))}
      <h2 class="subject">${text(titleOf(one))} <span>${badge(stateOf(one))}</span></h2>
      ${problemOf(one) && html`<p class="notice ${toneOf(one) ?? ""}">${text(problemOf(one))}</p>`}
      ${facts(Object.fromEntries(Object.entries(values).filter(([, value]) => value)))}
      <p class="links">${!one.batch && toFile}</p>
      ${one.files?.length > 0 && html`
        ${section(WORDS.files)}
        <${Table} label=${WORDS.files} rows=${one.files} sort=${false} columns=${{
          path: (_, row) => link(row.marker ? WORDS.marker(row.file) : row.file, "transfers", transfersOf(row.file)),
          size: (value) => size(value),
          user: null,
        }} />
        ${pager("start", one.next_file)}`}
      ${one.steps.length > 0 && html`
        ${section(WORDS.attempts)}
        <${Timeline} label=${WORDS.attempts} steps=${one.steps} shown=${one.transfer} />`}`;
  };
  return html`<${Loaded} state=${state} show=${show} words="event show ${quoted(id)}" />`;
}
