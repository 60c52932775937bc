// The list of a rule's actions: adding, removing and reordering them.

import { html, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { Card } from "./card.js";
import { hasResult, INSPECT, newCard, producersOf } from "./draft.js";

const W = T.ruleEditor;

/** `errorsOf(card)` returns the errors of a card, and `error` is about the list as a whole. */
export function Actions({ schema, cards, setCards, on, rule, errorsOf, error }) {
  const [list, focus] = [useRef(), useRef()];
  const [said, say] = useState("");
  const [rewired, setRewired] = useState({}); // by card: the card whose result it got before the list was rearranged
  const kinds = Object.fromEntries(schema.kinds.map((kind) => [kind.name, kind]));
  const inspects = on.includes(INSPECT);
  const triggers = schema.triggers.filter(({ name }) => on.includes(name));
  const producers = producersOf(kinds, cards);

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
    rearrange(cards.toSpliced(at, 1).toSpliced(at + by, 0, card), W.moved(kinds[card.kind].title, at + by + 1),
      `[data-card="${card.id}"] [data-move="${by}"]`);
  }

  function remove(at) {
    const next = cards[at + 1] ?? cards[at - 1];
    rearrange(cards.toSpliced(at, 1), W.removed(kinds[cards[at].kind].title),
      next ? `[data-card="${next.id}"] h3` : ".adders button");
  }

  function add(kind) {
    const card = newCard(kind);
    setCards((now) => [...now, card]);
    focus.current = `[data-card="${card.id}"] h3`;
  }

  const fileOf = (producer) => (producer ? W.resultOf(kinds[producer.kind].title) : W.source);
  const hasResults = cards.some((card) => hasResult(kinds, card));
  const hasFile = !inspects && triggers.every(({ has_file }) => has_file);
  const cardAt = (card, at) => {
    const [now, before] = [producers[at], rewired[card.id]];
    const lacksResult = card.options.file === "result" && !now;
    const isChosen = card.options.file === "source" || (card.options.file === "result" && !before);
    const isRewired = before !== undefined && before?.id !== now?.id && !isChosen;
    const notice = lacksResult ? W.noResult : isRewired && W.rewired(fileOf(now), fileOf(before));
    const input = hasResults && !lacksResult && W.gets(now ? W.resultOfStep(cards.indexOf(now) + 1) : W.source);
    const onChange = (change) => setCards((all) => all.map((one) => (one.id === card.id ? change(one) : one)));
    return html`
      <${Card} key=${card.id} kind=${kinds[card.kind]} number=${at + 1} count=${cards.length} errors=${errorsOf(card)}
        ...${{ schema, card, rule, inspects, hasFile, input, notice, onChange }} onMove=${(by) => move(at, by)}
        onRemove=${() => remove(at)} />`;
  };
  const offered = schema.kinds.filter((kind) =>
    (inspects ? kind.inspects : kind.acts && (!kind.needs_file || hasFile)));
  return html`
    <div ref=${list}>
      ${cards.length > 0 && html`<ol class="action-cards">${cards.map(cardAt)}</ol>`}
      <p role="status" class="unseen">${said}</p>
      ${error && html`<p class="field-error" tabindex="-1">${error}</p>`}
      ${cards.length < schema.max_actions ? html`
        <div class="adders" role="group" aria-labelledby="adders">
          <strong id="adders">${W.addAction}</strong>
          ${offered.map(({ name, title, summary }) => html`
            <button key=${name} type="button" title=${summary} onClick=${() => add(name)}>${title}</button>`)}
        </div>` : html`<p>${W.mostActions(schema.max_actions)}</p>`}
    </div>`;
}
