// The search box in the header (WAI-ARIA: a combobox with a list, whose first result is selected).

import { html, Panel, useContext, useId, useLayoutEffect, useRef, useState } from "../preact.js";
import { T } from "../texts.js";
import { icon, text } from "../widgets.js";
import { find, KINDS } from "./results.js";

const WORDS = T.searchBox;
const TYPING_PAUSE_MS = 150;

/** Returns the latest `{results, note}`, with the text that was `searched`. */
function useResults(wanted, role) {
  const [found, setFound] = useState({});
  useLayoutEffect(() => {
    if (!wanted) return setFound({});
    let isCurrent = true;
    const show = (answer) => isCurrent && setFound({ ...answer, searched: wanted });
    const timer = setTimeout(() => find(wanted, role).then(show), TYPING_PAUSE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [wanted, role]);
  return found;
}

/** Ctrl+K focuses the input, and so does a slash outside of fields. */
function useShortcut(input) {
  useLayoutEffect(() => { // the listener must not outlive the input
    const listener = (event) => {
      const isShortcut = event.ctrlKey || event.metaKey ? event.key === "k"
        : event.key === "/" && !event.target.closest("input, textarea, select");
      if (!isShortcut || document.querySelector("dialog[open]")) return;
      event.preventDefault();
      input.current.focus();
      input.current.select();
    };
    addEventListener("keydown", listener);
    return () => removeEventListener("keydown", listener);
  }, []);
}

/** `onOpen` is called when a result was chosen. */
export function SearchBox({ onOpen }) {
  const [id, input, list] = [useId(), useRef(), useRef()];
  const [typed, setTyped] = useState("");
  const [hasFocus, setFocus] = useState(false);
  const [active, setActive] = useState(0);
  const [isEntered, setEntered] = useState(false);
  const wanted = hasFocus ? typed.trim() : "";
  const { role, begin } = useContext(Panel);
  const { results = [], note = "", searched = "" } = useResults(wanted, role);
  const isBusy = wanted !== searched;
  const at = Math.min(active, results.length - 1);

  function type(value) {
    setTyped(value);
    setActive(0);
    setEntered(false);
  }

  function open({ target, action }) {
    if (action) begin({ name: action, subject: {}, about: "" });
    else location.hash = target;
    type("");
    onOpen();
  }

  useShortcut(input);
  useLayoutEffect(() => {
    list.current.children[at]?.scrollIntoView({ block: "nearest" });
  }, [at]);
  // Enter waits for the results of the whole text, so that it never opens a result of an earlier one.
  useLayoutEffect(() => {
    if (isEntered && !isBusy && wanted) open(results[at]);
  }, [isEntered, isBusy]);

  function onKeyDown(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || !typed) return;
    if (step && !isBusy && wanted) setActive((at + step + results.length) % results.length);
    else if (event.key === "Enter") setEntered(true);
    else if (event.key === "Escape") type("");
    else return;
    event.preventDefault();
  }

  function onBlur() {
    setFocus(false);
    setEntered(false);
  }

  const option = (result, index) => html`
    <li key=${result.target ?? result.action} id="${id}-${index}" role="option" aria-selected=${index === at}
      data-found=${result.kind} onClick=${() => open(result)}>
      ${icon(KINDS[result.kind])}
      <div><strong>${text(result.label)}</strong> ${result.detail && html`<span>${text(result.detail)}</span>`}</div>
      <span>${WORDS.kinds[result.kind]}</span>
    </li>`;
  return html`
    <div class="search">
      ${icon("search")}
      <input ref=${input} type="text" role="combobox" value=${typed} aria-label=${WORDS.label} enterkeyhint="go"
        placeholder=${WORDS.placeholder} autocomplete="off" autocapitalize="off" spellcheck=${false}
        aria-keyshortcuts="/ Control+K" aria-autocomplete="list" aria-expanded=${results.length > 0}
        aria-controls="${id}-list" aria-activedescendant=${at >= 0 ? `${id}-${at}` : null}
        onInput=${(event) => type(event.target.value)} onFocus=${() => setFocus(true)} ...${{ onBlur, onKeyDown }} />
      <div class=${wanted ? "suggestions open" : "suggestions"} onMouseDown=${(event) => event.preventDefault()}>
        <ul ref=${list} id="${id}-list" role="listbox" aria-label=${WORDS.matches} hidden=${!results.length}
          aria-busy=${isBusy ? "true" : null} tabindex="-1">${results.map(option)}</ul>
        <small aria-live="polite">${isBusy ? WORDS.searching : note ? text(note) : null}</small>
      </div>
    </div>`;
}
