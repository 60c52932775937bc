// The list of a rule's actions: adding, removing and reordering them.

import { html, useId, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { Card } from "./card.js";
import { hasResult, INSPECT, isProducer, newCard, producersOf } from "./draft.js";

const W = T.ruleEditor;

/** Returns the kind with other properties for one of its options. */
const adjusted = (kind, name, change) =>
  ({ ...kind, options: kind.options.map((one) => (one.name === name ? { ...one, ...change(one) } : one)) });

/**
 * `errorsOf(card)` returns the errors of a card, and `error` is about the list as a whole. `first` is the number of
 * the first card. `arePrivate` says that results without a target are private.
 */
export function Actions({ schema, cards, setCards, on, rule, errorsOf, error, first, arePrivate, isOnFailure }) {
  const [id, list, focus] = [useId(), useRef(), useRef()];
  const [said, say] = useState("");
  const [rewired, setRewired] = useState({}); // by card: the card whose result it got before the list was rearranged
  const kinds = Object.fromEntries(schema.kinds.map((kind) => [kind.name, kind]));
  const inspects = on.includes(INSPECT);
  const triggers = schema.triggers.filter(({ name }) => on.includes(name));
  const producers = producersOf(kinds, cards, arePrivate);

  useLayoutEffect(() => {
    if (focus.current) list.current.querySelector(focus.current)?.focus();
    focus.current = null;
  });

  /** Moving a push above the action that encrypts would send the clear text, so such a change is pointed out. */
  function rearrange(changed, message, focused) {
    setRewired({ ...Object.fromEntries(cards.map((card, at) => [card.id, producers[at]])), ...rewired });
    setCards(() => changed);
    say(message);
    focus.current = focused;
  }

  function move(at, by) {
    const card = cards[at];
    rearrange(cards.toSpliced(at, 1).toSpliced(at + by, 0, card), W.moved(kinds[card.kind].title, at + by + first),
      `[data-card="${card.id}"] [data-move="${by}"]`);
  }

  function remove(at) {
    const next = cards[at + 1] ?? cards[at - 1];
    rearrange(cards.toSpliced(at, 1), W.removed(kinds[cards[at].kind].title),
      next ? `[data-card="${next.id}"] h3` : "summary, .adders button");
  }

  function add(kind) {
    const card = newCard(kind);
    setCards((now) => [...now, card]);
    focus.current = `[data-card="${card.id}"] h3`;
  }

  const fileOf = (producer) => (producer ? W.resultOf(kinds[producer.kind].title) : W.source);
  const hasResults = producers.some(Boolean) || cards.some((card) => hasResult(kinds, card));
  const hasFile = !inspects && triggers.every(({ has_file }) => has_file);
  const formOf = (name) => {
    const kind = !isOnFailure ? kinds[name] : adjusted(kinds[name], "exists", ({ choices }) =>
      ({ choices: choices.map((one) => (one.value ? one : { ...one, label: W.numberedByDefault })) }));
    return arePrivate && isProducer(kinds, name) && !kind.result_needs
      ? adjusted(kind, "to", ({ help }) => ({ default: "", example: "", help: `${W.privateTarget} ${help}` })) : kind;
  };
  const cardAt = (card, at) => {
    const [now, before] = [producers[at], rewired[card.id]];
    const lacksResult = card.options.file === "result" && !now;
    const isChosen = card.options.file === "source" || (card.options.file === "result" && !before);
    const isRewired = before !== undefined && before?.id !== now?.id && !isChosen;
    const notice = lacksResult ? W.noResult : isRewired && W.rewired(fileOf(now), fileOf(before));
    const input = hasResults && !lacksResult && W.gets(now ? W.resultOfStep(cards.indexOf(now) + first) : W.source);
    const onChange = (change) => setCards((all) => all.map((one) => (one.id === card.id ? change(one) : one)));
    return html`
      <${Card} key=${card.id} kind=${formOf(card.kind)} number=${at + first} errors=${errorsOf(card)}
        isFirst=${at === 0} isLast=${at === cards.length - 1}
        ...${{ schema, card, rule, inspects, hasFile, input, notice, onChange }} onMove=${(by) => move(at, by)}
        onRemove=${() => remove(at)} />`;
  };
  const offered = schema.kinds.filter((kind) =>
    (inspects ? kind.inspects : kind.acts && (!kind.needs_file || hasFile)));
  const adders = html`
    <div class="adders" role="group" aria-labelledby=${id}>
      <strong id=${id} class=${isOnFailure ? "unseen" : ""}>${isOnFailure ? W.addFailureAction : W.addAction}</strong>
      ${offered.map(({ name, title, summary }) => html`
        <button key=${name} type="button" title=${summary} onClick=${() => add(name)}>${title}</button>`)}
    </div>`;
  return html`
    <div ref=${list}>
      ${cards.length > 0 && html`<ol class="action-cards">${cards.map(cardAt)}</ol>`}
      <p role="status" class="unseen">${said}</p>
      ${error && html`<p class="field-error" tabindex="-1">${error}</p>`}
      ${cards.length >= schema.max_actions ? html`<p>${W.mostActions(schema.max_actions)}</p>`
        : isOnFailure ? html`<details><summary>${W.addFailureAction}</summary>${adders}</details>` : adders}
    </div>`;
}
