// The list of rules, and the page of one rule. The editor is in rule-editor/.

import { mayDo } from "../actions.js";
import { ask, useLoaded } from "../api.js";
import { undeliveredLink } from "../deliveries.js";
import { html, Panel, useContext } from "../preact.js";
import { exactSize, number, quoted } from "../shared/format.js";
import { T } from "../texts.js";
import {
  buttons, emptyState, facts, href, lines, link, Loaded, pageActions, text, tonedBadge, when, word,
} from "../widgets.js";
import { LongList, useLongList } from "./long-list.js";

const W = T.rules;
const MAX_PROBLEMS = 5;
const TONES = { enabled: "good", disabled: "idle", broken: "bad", failing: "bad" };
const COUNTS = ["waiting", "held", "failed", "done"];
const CONDITIONS = [
  "folders", "path", "names", "exclude", "users", "groups", "min_bytes", "max_bytes", "networks", "protocols"];

const stateOf = ({ enabled, problems, failed }) =>
  (!enabled ? "disabled" : problems.length ? "broken" : failed ? "failing" : "enabled");
const stateBadge = (state) => tonedBadge(TONES[state], word(state), state);
/** The events that a disabled rule holds are stored as waiting, so no single state selects all its held ones. */
const counted = (state) => (count, { name, enabled }) =>
  link(number(count ?? 0), "events", { rule: name, state: state === "held" && !enabled ? null : state });
const problemsOf = ({ name, problems, enabled }) => problems.map((line) => html`
  <p class=${enabled ? "notice bad" : "notice idle"}><strong>${text(name)}</strong>: ${text(line)}</p>`);

function EditorLink({ label, name, class: style = "" }) {
  const { role } = useContext(Panel);
  return mayDo(role, "admin") && html`<a class="button ${style}" href=${href("rule-editor", { name })}>${label}</a>`;
}

export function Rules() {
  const select = {
    key: ({ name }) => name, about: ({ name }) => name, subject: ({ name }) => ({ name }),
    actions: ["ruleEnable", "ruleDisable", "ruleRemove"],
  };
  const empty = emptyState(W.none, W.purpose, html`<${EditorLink} label=${W.first} class="primary" />`);
  const list = useLongList("/rules", "rules", ["state", "name", "waiting", "failed", "done", "missed"]);
  const above = (rules) => rules.toSorted((a, b) => b.enabled - a.enabled).flatMap(problemsOf).slice(0, MAX_PROBLEMS);
  return html`
    ${pageActions(html`<${EditorLink} label=${W.add} />`)}
    <${LongList} list=${list} label=${T.pages.rules} words="rule list" above=${above}
      select=${select} empty=${empty} tone=${(rule) => TONES[stateOf(rule)] === "bad" && "bad"} columns=${{
        name: (name) => link(name, "rule", { name }),
        state: (_, rule) => stateBadge(stateOf(rule)),
        on: (all) => all.join(", "),
        steps: (steps) => steps.map(({ kind }) => kind).join(" → "),
        ...Object.fromEntries(COUNTS.map((key) => [key, counted(key)])), missed: null,
      }} />`;
}

function Step({ step, kind, input }) {
  const valueOf = ({ name, label, choices }) => {
    if (step.secrets.includes(name)) return html`<em>${step.lacks_secrets ? W.lacking : W.hidden}</em>`;
    const value = step.options[name].trim();
    if (value.includes("\n")) return lines(label, value.split(/\r?\n/));
    return text(choices.find((one) => one.value === value)?.label ?? value);
  };
  const given = kind.options.filter(({ name }) => step.options[name] || step.secrets.includes(name));
  return html`
    <li class="action-card">
      <h3>${T.ruleEditor.actionName(step.stored, kind.title)}</h3>
      ${input && html`<small>${T.ruleEditor.gets(input)}</small>`}
      ${given.length > 0 && html`
        <dl>${given.map((option) => html`<div><dt>${option.label}</dt><dd>${valueOf(option)}</dd></div>`)}</dl>`}
    </li>`;
}

function Details({ rule, schema }) {
  const { name, enabled, next_run, schedule, note, quarantine, hold, attempts, parallel, missed, loops } = rule;
  const { batch_marker, batch_schedule } = rule;
  const { choices } = T.ruleEditor;
  const shown = (key) => (key.endsWith("_bytes") ? exactSize(rule[key]) : [rule[key]].flat().join(", "));
  const conditions = CONDITIONS.filter((key) => rule[key] && rule[key].length !== 0);
  const counts = Object.fromEntries(COUNTS.map((key) => [key, counted(key)(rule[key], rule)]));
  return html`
    ${pageActions(html`<${EditorLink} label=${W.edit} name=${name} />`,
      buttons([enabled ? "ruleDisable" : "ruleEnable", "ruleRemove"], { name }, name))}
    ${problemsOf(rule)}
    ${rule.warnings.map((line) => html`<p class="notice warn">${text(line)}</p>`)}
    ${facts({
      state: stateBadge(stateOf(rule)), on: rule.on.join(", "), ...(schedule && { schedule }),
      ...(next_run && { next_run: when(next_run) }), ...counts, ...(missed && { missed }), ...(loops && { loops }),
      ...(note && { note }) })}
    ${!rule.on.includes("inspect") && html`<p class="links">${undeliveredLink({ rule: name })}</p>`}
    <h2>${W.conditions}</h2>
    ${conditions.length ? html`
      <dl>
        ${conditions.map((key) => html`
          <div><dt>${T.ruleEditor.labels[key] ?? T.labels[key]}</dt><dd>${text(shown(key))}</dd></div>`)}
      </dl>` : html`<p class="card">${W.noConditions}</p>`}
    ${["steps", "failure_steps"].map((list) => rule[list].length > 0 && html`
      <h2>${T.labels[list]}</h2>
      <ol class="action-cards">
        ${rule[list].map((step) => html`
          <${Step} step=${step} kind=${schema.kinds.find((kind) => kind.name === step.kind)}
            input=${rule.inputs[step.stored - 1]} />`)}
      </ol>`)}
    <h2>${W.settings}</h2>
    ${facts({
      ...(rule.on.includes("inspect") ? { hold, quarantine: quarantine || T.none }
        : { order: choices.order[rule.order], results: choices.results[rule.results] }),
      ...(batch_marker && { batch_marker }), ...(batch_schedule && { batch_schedule }), attempts, parallel,
      ...(rule.on.includes("download") && { restorable: rule.restorable }) })}`;
}

export function Rule({ query: { name = "?" } }) {
  const path = `/rules/${encodeURIComponent(name)}`;
  const state = useLoaded(path, () => Promise.all([ask("GET", path), ask("GET", "/rule-schema")]));
  return html`<${Loaded} state=${state} show=${([rule, schema]) => html`<${Details} ...${{ rule, schema }} />`}
    words="rule show ${quoted(name)}" />`;
}
