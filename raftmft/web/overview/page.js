// The front page: what needs attention, and whether today is a normal day. A manager gets the parts about their users.

import { ActivityCharts, rangeLinks, useActivity, ZONE } from "./activity.js";
import { MANAGER, mayDo } from "../actions.js";
import { useAnswer } from "../api.js";
import { Summary } from "../attention.js";
import { html, Panel, useContext, useEffect } from "../preact.js";
import { localTime } from "../shared/format.js";
import { T } from "../texts.js";
import { badge, errorNotice, href, link, pageActions, text, when, word } from "../widgets.js";

const WORDS = T.overview;
/** Throughput is the mean of this many samples, because one covers only five seconds. */
const RECENT_SAMPLES = 6;

const card = (what, title, content) => html`
  <section class="card" data-part=${what}><h2>${title}</h2>${content}</section>`;
const note = (line) => html`<p class="note">${line}</p>`;
const rows = (items, show) => html`<ul>${items.map((item) => html`<li>${show(item)}</li>`)}</ul>`;

export function Overview({ query: { range } }) {
  const { role, reload } = useContext(Panel);
  const activity = useActivity();
  // Regular reloads would prevent the sign-out after idle time.
  useEffect(() => {
    const reloadIfShown = () => document.hidden || reload();
    document.addEventListener("visibilitychange", reloadIfShown);
    return () => document.removeEventListener("visibilitychange", reloadIfShown);
  }, []);
  const partners = activity.value && busiest(activity.value, mayDo(role, "operator") || role === MANAGER);
  return html`
    ${pageActions(html`
      ${activity.value && html`<span class="note">${T.asOf} ${when(activity.time)}</span>`}
      ${rangeLinks()}
      <button onClick=${reload}>${T.refresh}</button>`)}
    <div class="overview">
      ${role !== MANAGER && html`<${Summary} />`}
      <${ActivityCharts} state=${activity} />
      ${role === MANAGER ? partners : html`
        <${OfCluster} partners=${partners} shown=${activity.error} range=${range} />`}
    </div>`;
}

/** `shown` is an error that the page already has. */
function OfCluster({ partners, shown, range }) {
  const { live } = useContext(Panel);
  const { time, error, value, reload } = useAnswer("/overview", { zone: ZONE });
  useEffect(() => reload, [range]); // another range renews the time of the last update
  return html`
    ${!time && html`<span aria-busy="true" />`}
    ${error && !shown && errorNotice(error.message)}
    <div class="cards">
      ${value && [due(value.due, value.time), waiting(value.waiting, Date.parse(value.time))]}
      ${partners}
      <div class="stacked">${value && space(value.space, Date.parse(value.time))}${throughput(live)}</div>
    </div>`;
}

/** A paused cluster still has the deadlines of earlier days. */
function due({ counts, items }, now) {
  const today = localTime(now).slice(0, 11);
  const shown = (deadline) => localTime(deadline).slice(0, 16).replace(today, "").replace("T", " ");
  const line = ({ name, deadline, state }) => html`
    ${link(name, "expectation", { name })}
    <time datetime=${deadline}>${shown(deadline)}</time>${badge(state)}`;
  return card("due", link(WORDS.due, "expectations"),
    items.length ? [note(WORDS.dueCounts(counts, word)), rows(items, line)] : note(WORDS.noneDue));
}

function waiting({ events, items }, nowMs) {
  const line = (one) => html`
    ${link(one.rule, "events", { state: "waiting", rule: one.rule })}
    <span>${WORDS.waitingFor(one.events, nowMs - Date.parse(one.since))}</span>`;
  return card("waiting", link(WORDS.waiting, "events", { state: "waiting" }),
    events ? [note(WORDS.inTotal(events)), rows(items, line)] : note(WORDS.noneWaiting));
}

function busiest({ busiest: users, bars, indexing }, mayOnboard) {
  const { since } = bars[0];
  const line = (one) => html`
    ${link(one.user, "transfers", { user: one.user, since })}
    <span>${WORDS.volume(one.uploads + one.downloads, one.upload_bytes + one.download_bytes)}</span>`;
  const none = indexing ? note(WORDS.unknown) : html`
    ${note(WORDS.noneBusy)}${mayOnboard && html`<a class="button" href=${href("onboard")}>${T.pages.onboard}</a>`}`;
  return card("busiest", link(WORDS.busiest, "transfers", { since }), users.length ? rows(users, line) : none);
}

function space(usage, nowMs) {
  if (!usage) return card("space", WORDS.space, note(WORDS.unknown));
  const { used_bytes: used, room_bytes: room, growth } = usage;
  let outlook = WORDS.noRate;
  if (growth) {
    const basisMs = nowMs - Date.parse(growth.since);
    const day = growth.full && localTime(growth.full).slice(0, 10);
    outlook = growth.bytes_per_day > 0 ? WORDS.growth(day, growth.bytes_per_day, basisMs) : WORDS.notGrowing(basisMs);
  }
  return card("space", WORDS.space, html`
    <p>${WORDS.used(used, room)}</p>
    <progress max=${used + room} value=${used} aria-label=${WORDS.space} />
    ${note(outlook)}`);
}

function throughput({ blindSince, members = {}, samples }) {
  const title = link(WORDS.throughput, "cluster");
  if (blindSince || !samples.length) return card("throughput", title, note(WORDS.unknown));
  const recent = samples.slice(-RECENT_SAMPLES).map(([, byMember]) => byMember);
  const mean = (id, column) => recent.reduce((sum, one) => sum + (one[id]?.[column] ?? 0), 0) / recent.length;
  const rates = Object.entries(members).sort().map(([name, { id }]) =>
    ({ name, received: mean(id, 0), sent: mean(id, 1), isSilent: !recent.at(-1)[id] }));
  const total = (key) => rates.reduce((sum, one) => sum + one[key], 0);
  const line = ({ name, received, sent, isSilent }) => {
    const share = (received + sent) / (total("received") + total("sent")) || 0;
    return html`
      ${text(name)}<progress value=${share} aria-label=${WORDS.shareOf(name)} />
      <span>${isSilent ? WORDS.silent : T.percent(share)}</span>`;
  };
  return card("throughput", title, html`<p>${WORDS.flow(total("received"), total("sent"))}</p>${rows(rates, line)}`);
}
