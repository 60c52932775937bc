// Modal dialogs and menus. A page shows one by rendering it, and stops rendering it in `onClose`.

import { useAttempt } from "./fields.js";
import { html, useId, useLayoutEffect, useRef } from "./shared/preact.js";
import { errorNotice, icon, text } from "./widgets.js";

const MENU_MARGIN_PX = 8;

/** Opens the dialog. Afterwards the focus returns to where it was, or to the main heading if that element is gone. */
function useModal() {
  const dialog = useRef();
  useLayoutEffect(() => {
    const [element, opener] = [dialog.current, document.activeElement];
    element.showModal();
    return () => {
      element.close();
      requestAnimationFrame(() => {
        if (document.activeElement !== document.body) return;
        (opener.isConnected ? opener : document.querySelector("h1"))?.focus({ preventScroll: true });
      });
    };
  }, []);
  return dialog;
}

/** The children should end with `<div class="buttons">`. */
export function Dialog({ title, onClose, wide, children }) {
  const [dialog, id] = [useModal(), useId()];
  return html`
    <dialog ref=${dialog} class=${wide ? "wide" : ""} aria-labelledby=${id}
      onClose=${(event) => event.target.isConnected && onClose()}>
      <h2 id=${id}>${text(title)}</h2>
      ${children}
    </dialog>`;
}

/**
 * A dialog with a form, whose fields are the children. `submit` is the label of its button.
 * It awaits `onSubmit(values)` and shows its error. After a success it closes, unless `onSubmit` returns false.
 */
export function FormDialog({ title, submit, danger, disabled, onSubmit, onClose, wide, children }) {
  const { error, isBusy, attempt } = useAttempt();
  return html`
    <${Dialog} title=${title} onClose=${onClose} wide=${wide}>
      <form onSubmit=${attempt(async (values) => await onSubmit(values) === false || onClose())}>
        ${children}
        ${errorNotice(error)}
        <div class="buttons">
          <button type="button" onClick=${() => onClose()}>Cancel</button>
          <button class=${danger ? "primary danger" : "primary"} disabled=${disabled} aria-disabled=${isBusy}>
            ${submit}
          </button>
        </div>
      </form>
    <//>`;
}

/** A list of `{icon, label, danger, run}` next to the element `anchor`, or at the bottom of a phone's screen. */
export function Menu({ title, anchor, items, onClose }) {
  const [dialog, id] = [useModal(), useId()];
  useLayoutEffect(() => {
    const [button, menu] = [anchor.getBoundingClientRect(), dialog.current];
    const top = Math.min(button.bottom, innerHeight - menu.offsetHeight - MENU_MARGIN_PX);
    menu.style.setProperty("--top", `${Math.max(MENU_MARGIN_PX, top)}px`);
    menu.style.setProperty("--left", `${Math.max(MENU_MARGIN_PX, button.right - menu.offsetWidth)}px`);
  }, []);

  function onKeyDown(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const buttons = [...dialog.current.querySelectorAll("button")];
    buttons.at((buttons.indexOf(document.activeElement) + step) % buttons.length).focus();
  }
  const choose = (item) => () => {
    dialog.current.close(); // returns the focus to the anchor, before the item opens another dialog
    onClose();
    item.run();
  };
  return html`
    <dialog ref=${dialog} class="menu" aria-labelledby=${id} onKeyDown=${onKeyDown}
      onClose=${(event) => event.target.isConnected && onClose()}
      onClick=${(event) => event.target === dialog.current && onClose()}>
      <div>
        <h2 id=${id}>${text(title)}</h2>
        ${items.map((item) => html`
          <button type="button" class=${item.danger ? "danger" : ""} onClick=${choose(item)}>
            ${icon(item.icon)}${item.label}
          </button>`)}
      </div>
    </dialog>`;
}
