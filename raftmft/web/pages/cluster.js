// The Cluster and Member pages: the live status as this node sees it, and advice for each problem.

import { useAnswer } from "../api.js";
import { healthOf, Problems } from "../attention.js";
import { Charts } from "../charts.js";
import { html, Panel, useContext } from "../preact.js";
import { number, size, time } from "../shared/format.js";
import { sentence, T } from "../texts.js";
import {
  badge, buttons, command, errorNotice, facts, link, Loaded, pageActions, Table, text, tonedBadge, when, word,
} from "../widgets.js";
import { backupWarnings, lastGood } from "./backups.js";

/** Certificates are renewed 30 days before they expire, so one that expires within this time is overdue. */
const LATE_MS = 21 * 86_400_000;
const isOut = (member) => ["draining", "leaving"].includes(member.mode);
/** Returns whether a member's figures are current. None are while this node does not answer. */
const isKnown = (live, member) => !live.blindSince && (member.is_reporting ?? member.state === "alive");
/** Returns whether a member answers but does not do its work. */
const isImpaired = ({ state, health = "healthy" }) => state === "alive" && health !== "healthy";
const conditionOf = (member) => (isImpaired(member) ? member.health : member.state);
const diskOf = ({ disk, health }) => badge(disk === "fine" && ["slow", "stalled"].includes(health) ? health : disk);
const stateOf = (live, member) => badge(live.blindSince ? "unknown" : conditionOf(member));
const membersOf = (live) => live.status.members.map((member) => ({ ...member, ...live.members[member.name] }));

export function Cluster() {
  const { live } = useContext(Panel);
  if (!live.status) return html`<p class="empty" aria-busy="true">${T.loading}</p>`;
  const { status } = live;
  const { verdict, title, tone } = healthOf(live);
  const isServing = verdict === "ok" || verdict === "degraded";
  const hasNonVoters = status.voting.non_voters.length > 0;
  const lines = live.blindSince ? [] : advice(live);
  const newest = Math.max(...status.members.map((member) => member.applied_index));
  const known = (show) => (value, member) => (isKnown(live, member) ? show(value, member) : T.unknown);
  return html`
    <section class="verdict" data-is=${tone}>
      <h2>${title}</h2>
      ${lines.length > 0 && html`<ul>${lines.map((line) => html`<li>${text(line)}</li>`)}</ul>`}
      ${isServing && html`
        <p>${T.canLose(status.can_lose, hasNonVoters, status.can_lose_note)}</p>
        ${status.can_lose_note && html`<p>${text(sentence(status.can_lose_note))}</p>`}
        ${status.zones.length > 0 && html`<p>${text(T.zones.summary(status.zones))}</p>`}
        <p>${text(T.serving(status.members))}</p>
        ${status.members.filter((one) => one.is_distant).map((one) => html`<p>${text(T.distant(one))}</p>`)}`}
      ${!live.blindSince && hasNonVoters && html`<p>${text(T.voting(status.voting))}</p>`}
    </section>
    <${Problems} />
    ${facts({
      live_bytes: size(status.live_bytes), room_bytes: size(status.room_bytes),
      reclaimable_bytes: size(status.reclaimable_bytes), to_copy: status.to_copy.chunks,
      ...(status.as2_evidence_bytes > 0 && { as2_evidence_bytes: size(status.as2_evidence_bytes) }),
      ...(status.under_replicated_note && { under_replicated: T.upTo(status.under_replicated) }),
      last_good: lastGood(status), here: live.here,
    })}
    <h2>${T.members}</h2>
    <${Table} label=${T.members} rows=${membersOf(live)} groups=${zoneGroups(status, isServing)} columns=${{
      name: (name) => link(name, "member", { name }),
      state: (_, member) => stateOf(live, member),
      mode: word,
      role: known(word),
      sessions: known(number),
      load: known((load) => T.percent(load)),
      score: known((_, member) => scoreOf(member)),
      lag: known((_, member) => newest - member.applied_index),
      disk: known((_, member) => html`${diskOf(member)} ${T.room(size(member.room_bytes))}`),
      version: null,
      certificate_end: (end) => (end ? html`<time title=${time(end)}>${time(end).slice(0, 10)}</time>` : T.unknown),
      actions: (_, member) => buttons([isOut(member) ? "undrain" : "drain"], member, member.name),
    }} />
    ${command("status")}
    ${pageActions(buttons(["join", "doctor", "drill"]))}
    <h2>${T.lastHour}</h2>
    <${Charts} live=${live} />`;
}

/** Returns the groups of the members' table, or null without zones. Only a serving cluster can tolerate a loss. */
function zoneGroups({ zones, members }, isServing) {
  if (!zones.length) return null;
  const tolerance = ({ name, can_lose }) => {
    if (members.every(({ zone, state }) => zone !== name || state === "dead")) return tonedBadge("bad", T.zones.down);
    return can_lose ? tonedBadge("good", T.zones.canLose) : tonedBadge("warn", T.zones.cannotLose);
  };
  const group = (name, title, note) => ({
    heading: html`<strong>${text(title)}</strong> ${note}`, has: (member) => member.zone === name });
  return [
    ...zones.map((zone) => group(zone.name, T.zones.title(zone.name),
      isServing && html`${tolerance(zone)} ${text(zone.reason)}`)),
    group("", T.zones.none, text(T.zones.noneNote)),
  ];
}

function scoreOf({ score, score_cause }) {
  return score_cause ? `${score.toFixed(1)} (${score_cause})` : T.none;
}

function roundTrip(seconds) {
  return typeof seconds === "number" ? `${(1000 * seconds).toFixed(1)} ms` : T.unknown;
}

function advice(live) {
  const { status } = live;
  const members = membersOf(live);
  const impaired = status.member_problems.map(sentence)
    .concat(members.filter(isImpaired).map(T.advice.impaired));
  if (status.verdict === "no-quorum") {
    const silent = members.filter(({ state }) => state !== "alive").map(({ name }) => name);
    return impaired.length && !silent.length ? impaired : [...impaired, ...T.advice.noQuorum(live.here, silent)];
  }
  const lines = impaired.concat(members.flatMap(({ name, state, disk, mode, certificate_end: end }) => {
    const isExpiring = end && Date.parse(end) < live.now_ms + LATE_MS;
    return (state === "alive" ? [disk, mode, isExpiring && "certificate"] : [state])
      .map((what) => T.advice[what]?.(name));
  }));
  const shownApart = backupWarnings(status);
  lines.push(...status.configuration_warnings.filter((line) => !shownApart.includes(line)).map(sentence));
  // Blocked gossip has no field of its own.
  lines.push(...status.reasons.filter((reason) => reason.includes("UDP") && !shownApart.includes(reason)));
  if (status.under_replicated_note) lines.push(sentence(status.under_replicated_note));
  if (status.to_copy.chunks) lines.push(T.advice.toCopy(status.to_copy));
  const newest = Math.max(...members.map((member) => member.feature_level));
  lines.push(...members.filter((member) => member.feature_level < newest).map(({ name }) => T.advice.older(name)));
  return lines.filter(Boolean);
}

export function Member({ query: { name = "" } }) {
  const { live } = useContext(Panel);
  const show = ({ members }) => {
    const member = members.find((one) => one.name === name);
    if (!member) return errorNotice(T.noSuchMember);
    const { id, mode, weight, zone, host, version, feature_level } = member;
    const now = live.status?.members.find((one) => one.name === name) ?? { ...member, is_reporting: false };
    const figures = isKnown(live, now) && { role: word(now.role), sessions: now.sessions, load: T.percent(now.load),
      score: scoreOf(now), disk: html`${diskOf(now)} ${T.room(size(now.room_bytes))}`,
      round_trip_s: roundTrip(now.round_trip_s), majority_round_trip_s: roundTrip(now.majority_round_trip_s),
      is_wrapped: now.is_wrapped };
    return html`
      ${live.status && !figures && html`<p class="notice warn">${T.notReporting}</p>`}
      ${figures && isImpaired(now) && html`<p class="notice warn">${text(T.advice.impaired(now))}</p>`}
      ${figures && now.is_distant && html`<p class="notice">${text(T.distant(now))}</p>`}
      ${facts({ state: stateOf(live, now), ...figures, mode: word(mode), weight, zone: zone || T.none, host,
        sftp_port: String(member.sftp_port), version, feature_level, id,
        certificate_end: when(live.members?.[name]?.certificate_end, T.unknown) })}
      ${buttons([isOut(member) ? "undrain" : "drain", "lead", "mode", "weight", "zone", "memberRemove"],
        member, name)}`;
  };
  return html`<${Loaded} state=${useAnswer("/members")} show=${show} words="member list" />`;
}
