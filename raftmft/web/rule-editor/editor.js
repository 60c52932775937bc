// The page that adds or edits a rule. The node checks the draft as it changes, and supplies the equivalent command.

import { ask } from "../api.js";
import { Choices, Control, Input, Picker } from "../forms/controls.js";
import { itemsOf } from "../forms/input.js";
import { html, Panel, useContext, useEffect, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { command, errorNotice, href, text, when } from "../widgets.js";
import { Actions } from "./actions.js";
import { Bound } from "./bound.js";
import {
  bodyOf, changedFields, FIELDS, fieldsOf, haveStepsChanged, INSPECT, LISTS, mayBePrivate, newCard, SCHEDULE,
  STEP_LISTS, stepOf,
} from "./draft.js";

const W = T.ruleEditor;
const CHECK_PAUSE_MS = 300;
const CONDITIONS = [
  "folders", "path", "names", "exclude", "users", "groups", "min_bytes", "max_bytes", "networks", "protocols"];
const BATCHES = ["batch_marker", "batch_schedule"];
const PLACED = [
  "note", "enabled", "on", SCHEDULE, "quarantine", "hold", ...CONDITIONS, ...BATCHES, ...Object.keys(W.choices)];
/** The last section has every field that no other section has. */
const OTHERS = FIELDS.filter(({ name }) => !PLACED.includes(name));
const pathOf = (name) => `/rules/${encodeURIComponent(name)}`;

/** Loads the rule only once: reloading it, as other pages do, would discard what has been typed. */
export function RuleEditor({ query: { name } }) {
  const { role } = useContext(Panel);
  const [loads, setLoads] = useState(0);
  const [{ key, schema, rule, error }, setLoaded] = useState({});
  const wanted = JSON.stringify([name, loads]);
  useEffect(() => {
    let isWanted = true;
    Promise.all([ask("GET", "/rule-schema"), name && ask("GET", pathOf(name))])
      .then(([schema, rule]) => ({ schema, rule }), ({ message }) => ({ error: message }))
      .then((loaded) => isWanted && setLoaded({ key: wanted, ...loaded }));
    return () => (isWanted = false);
  }, [wanted]);
  if (key !== wanted) return html`<p class="empty" aria-busy="true">${T.loading}</p>`;
  if (error) return errorNotice(error);
  return html`
    ${role !== "admin" && html`<p class="notice warn">${W.needsAdmin}</p>`}
    <${Editor} key=${key} schema=${schema} rule=${rule || null} onReload=${() => setLoads(loads + 1)} />`;
}

/** Returns the request for the draft, and the node's verdict. Each error of an action has the id of its `card`. */
async function checked({ name, rule, changes, cards }, signal) {
  const { body, errors } = await bodyOf(changes, W);
  for (const list of STEP_LISTS) {
    if (haveStepsChanged(cards[list], rule?.[list])) body[list] = cards[list].map(stepOf);
  }
  const verdict = await ask("POST", "/rule-check", { body: { ...body, name, new: !rule }, signal });
  const all = [...errors, ...verdict.errors];
  const lacks = (field, isLacking, line) => isLacking && all.unshift({ step: 0, field, text: line });
  lacks("name", !name, W.noName);
  lacks("on", changes.on ? !changes.on.length : !rule, W.noTrigger);
  lacks("steps", !cards.steps.length, W.noAction);
  const numbered = STEP_LISTS.flatMap((list) => cards[list]);
  return { ...verdict, body, errors: all.map((one) => ({ ...one, card: numbered[one.step - 1]?.id })) };
}

function Editor({ schema, rule, onReload }) {
  const form = useRef();
  // A new rule always names its order, because the default depends on the triggers. The server chooses `results`.
  const kinds = Object.fromEntries(schema.kinds.map((kind) => [kind.name, kind]));
  const isChosen = rule?.results === "private"
    || STEP_LISTS.some((list) => rule?.[list]?.some((step) => mayBePrivate(kinds, step)));
  const [initial] = useState(() => ({
    ...fieldsOf(rule, schema), ...(!rule && schema.recommended?.order && { order: "" }), ...(!isChosen && { results: "" }),
  }));
  const [start] = useState(() => ({ ...initial, ...(!rule && schema.recommended) }));
  const [fields, setFields] = useState(start);
  const [name, setName] = useState(rule?.name ?? "");
  const [cards, setCards] = useState(() => Object.fromEntries(STEP_LISTS.map((list) =>
    [list, (rule?.[list] ?? []).map((step) => newCard(step.kind, step))])));
  const [verdict, setVerdict] = useState({ errors: [], warnings: [] });
  const [{ isBusy, failure, newer }, setState] = useState({});
  const [refusals, setRefusals] = useState(0);
  const draft = { name: name.trim(), rule, cards, changes: changedFields(fields, initial) };
  const isEdited = Object.keys(changedFields(fields, start)).length > 0
    || STEP_LISTS.some((list) => haveStepsChanged(cards[list], rule?.[list]));

  useEffect(() => {
    const end = new AbortController();
    const check = () => checked(draft, end.signal)
      .then((found) => end.signal.aborted || setVerdict(found), () => {}); // saving reports the failure
    const timer = setTimeout(check, CHECK_PAUSE_MS);
    return () => {
      clearTimeout(timer);
      end.abort();
    };
  }, [name, fields, cards]);
  useLayoutEffect(() => { // the listeners must not outlive the form
    if (!isEdited) return undefined;
    const end = new AbortController();
    const leaves = ({ target }) => target.closest("a[href^='#/']") && !form.current.contains(target);
    const guard = (event) => leaves(event) && !confirm(T.discardDraft) && event.preventDefault();
    addEventListener("beforeunload", (event) => event.preventDefault(), { signal: end.signal });
    addEventListener("click", guard, { signal: end.signal });
    return () => end.abort();
  }, [isEdited]);
  useLayoutEffect(() => {
    const first = refusals && form.current.querySelector("[aria-invalid], .field-error[tabindex]");
    if (!first) return;
    first.closest("details")?.setAttribute("open", "");
    first.focus();
  }, [refusals]);

  /** `version` is that of the rule which the changes may be applied to. */
  async function save(version) {
    if (isBusy) return;
    if (rule && !isEdited) return void (location.hash = href("rule", { name }));
    setState({ isBusy: true });
    const changedMeanwhile = async () => {
      const current = rule && (await ask("GET", pathOf(name))).version;
      return current !== (rule && version) && current;
    };
    try {
      const current = await changedMeanwhile();
      if (current) return setState({ newer: current });
      const found = await checked(draft);
      setVerdict(found);
      if (found.errors.length) {
        setRefusals(refusals + 1);
        return setState({});
      }
      await (rule ? ask("PATCH", pathOf(name), { body: { ...found.body, version } })
        : ask("POST", "/rules", { body: { name: draft.name, ...found.body } }));
      location.hash = href("rule", { name: draft.name });
    } catch ({ message }) {
      setState({ failure: message });
    }
  }

  const submit = (event) => {
    event.preventDefault();
    save(rule?.version);
  };
  const errors = verdict.errors.filter(({ field, step }) =>
    refusals || (!step && field === SCHEDULE && fields.schedule));
  const errorOf = (wanted) => errors.find(({ field, step }) => !step && field === wanted)?.text;
  const bound = (field, Component, more = {}) => html`
    <${Bound} key=${field} error=${errorOf(field)} wide=${field === "on"}
      onValue=${(value) => setFields((now) => ({ ...now, [field]: LISTS.includes(field) ? itemsOf(value) : value }))}>
      <${Component} name=${field} value=${fields[field]} label=${W.labels[field] ?? T.labels[field]}
        hint=${W.hints[field] ?? ""} ...${more} />
    <//>`;
  const triggers = schema.triggers.filter((one) => fields.on.includes(one.name));
  // A condition that no longer applies stays until it is cleared, because dropping it would widen the rule unnoticed.
  const conditions = CONDITIONS.filter((one) =>
    fields[one].length || triggers.every((trigger) => trigger.conditions.includes(one)));
  const condition = (one) => (one === "exclude" ? bound(one, Input, { type: "lines", value: fields[one].join("\n") })
    : LISTS.includes(one) ? bound(one, Picker, { of: one, multiple: true }) : bound(one, Input));
  const other = ({ name, type, of, multiple, choices, label, help }) => bound(name, Control, {
    ...(type === "number" ? { inputmode: "numeric" } : { type, of, multiple, choices }),
    ...(!T.labels[name] && { label, hint: help }) });
  const section = (key, ...content) => html`
    <section key=${key} aria-labelledby="rule-${key}">
      <div><h2 id="rule-${key}">${W.sections[key][0]}</h2><small>${W.sections[key][1]}</small></div>
      <div>${content}</div>
    </section>`;
  const grid = (...content) => html`<div class="fields">${content}</div>`;
  const choice = (field) => bound(field, Input, {
    choices: Object.keys(W.choices[field]).filter((one) => one || !isChosen), words: (value) => W.choices[field][value],
  });
  const actions = (list, field, more) => html`
    <${Actions} schema=${schema} cards=${cards[list]} on=${fields.on} rule=${draft.name}
      setCards=${(change) => setCards((now) => ({ ...now, [list]: change(now[list]) }))}
      arePrivate=${(fields.results || verdict.results) !== "visible"}
      errorsOf=${({ id }) => errors.filter(({ card }) => card === id)}
      error=${errorOf(field) && W.reworded(errorOf(field))} ...${more} />`;
  const inspects = fields.on.includes(INSPECT);
  const isValid = verdict.command && !verdict.errors.length;
  return html`
    <form ref=${form} class="rule-editor" novalidate onSubmit=${submit}>
      ${section("rule", grid(
        html`
          <${Bound} onValue=${setName} error=${errorOf("name")}>
            <${Input} name="name" value=${rule?.name} readonly=${!!rule} aria-required
              hint=${rule ? W.fixedName : ""} />
          <//>`,
        bound("note", Input), bound("enabled", Input, { type: "checkbox" })))}
      ${section("triggers", grid(
        bound("on", Choices, { choices: schema.triggers.map((one) => one.name), words: {},
          about: Object.fromEntries(schema.triggers.map((one) => [one.name, one.help])) }),
        fields.on.includes(SCHEDULE)
          && bound(SCHEDULE, Input, { offers: W.schedules(), placeholder: "30 6 * * mon-fri" }),
        fields.on.includes(SCHEDULE) && html`
          <p key="next" class="next-run" aria-live="polite">
            ${verdict.next_run && html`<strong>${T.labels.next_run}</strong> ${when(verdict.next_run)}`}
          </p>`))}
      ${inspects && section("inspection", grid(
        bound("quarantine", Picker, { of: "folders" }), bound("hold", Input, { type: "checkbox" })))}
      ${conditions.length > 0 && section("conditions", grid(...conditions.map(condition)))}
      ${(fields.on.includes("upload") || BATCHES.some((one) => fields[one])) && section("batches", grid(
        bound("batch_marker", Input), bound("batch_schedule", Input, { offers: W.schedules() })))}
      ${section("actions", actions("steps", "steps", { first: 1 }))}
      ${(!inspects || cards.failure_steps.length > 0) && section("failure",
        actions("failure_steps", "on_failure", { first: cards.steps.length + 1, isOnFailure: true }))}
      ${section("delivery", grid(...Object.keys(W.choices).map((one) => !inspects && choice(one)),
        ...OTHERS.map(other)))}
      <div key="end" class="rule-end">
        ${verdict.warnings.map((line) => html`<p class="notice warn">${text(W.plainly(line))}</p>`)}
        ${errors.filter(({ step, field }) => !step && !field).map((one) => html`
          <p class="field-error" tabindex="-1">${text(W.reworded(one.text))}</p>`)}
        ${refusals > 0 && errors.length > 0 && html`<p role="alert" class="notice bad">${W.notSaved}</p>`}
        ${errorNotice(failure)}
        ${newer && html`
          <div role="alert" class="notice bad">
            <p>${W.conflict}</p>
            <p class="buttons">
              <button type="button" onClick=${onReload}>${W.loadCurrent}</button>
              <button type="button" class="danger" onClick=${() => save(newer)}>${W.saveAnyway}</button>
            </p>
          </div>`}
        ${isValid && isEdited && command(verdict.command)}
        <div class="buttons">
          <button class="primary" aria-disabled=${!!isBusy}>${W.save}</button>
          <a class="button" href=${rule ? href("rule", { name }) : href("rules")}>${T.cancel}</a>
          <small>${rule ? W.editEffect : W.addEffect}</small>
        </div>
      </div>
    </form>`;
}
