// The Rules and Rule pages.

import { useAnswer } from "../api.js";
import { quoted } from "../format.js";
import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, facts, lines, link, Loaded, Table, text, when } from "../widgets.js";

const counted = (state) => (count, { name }) => link(String(count), "events", { rule: name, state });
const problemsOf = ({ name, problems, enabled }) => problems.map((line) => html`
  <p class=${enabled ? "notice bad" : "notice"}><strong>${text(name)}</strong>: ${text(line)}</p>`);

export function Rules() {
  const show = ({ rules }) => html`
    ${rules.flatMap(problemsOf)}
    <${Table} label=${T.pages.rules} rows=${rules} columns=${{
      name: (name) => link(name, "rule", { name }),
      on: (all) => all.join(", "),
      enabled: null, waiting: counted("waiting"), failed: counted("failed"), done: counted("done"), missed: null,
    }} />`;
  return html`
    ${buttons(["ruleAdd"])}
    <${Loaded} state=${useAnswer("/rules")} show=${show} words="rule list" />`;
}

export function Rule({ query: { name = "?" } }) {
  const show = (rule) => {
    const { name, actions, inputs, warnings, problems, next_run, ...rest } = rule;
    const said = Object.entries(rest).map(([key, value]) => [key, value?.join?.(", ") ?? value]);
    return html`
      <h2>${text(name)}</h2>
      ${problemsOf(rule)}
      ${warnings.map((line) => html`<p class="notice">${text(line)}</p>`)}
      ${facts({ ...Object.fromEntries(said.filter(([, value]) => value)), enabled: rule.enabled,
        ...(next_run && { next_run: when(next_run) }) })}
      ${lines(T.labels.actions, actions.flatMap((line, at) => [line, ...(inputs[at] ? [T.gets(inputs[at])] : [])]))}
      ${buttons(["ruleSet", "ruleRemove"], rule, name)}`;
  };
  return html`<${Loaded} state=${useAnswer(`/rules/${encodeURIComponent(name)}`)} show=${show}
    words="rule show ${quoted(name)}" />`;
}
