// The fields of a new link, and the request that they describe. `terms` is the answer of GET /api/links.

import { Field } from "../fields.js";
import { size } from "../shared/format.js";
import { counted, sentence } from "../shared/phrases.js";
import { html, useState } from "../shared/preact.js";
import { text } from "../widgets.js";

const DAYS = [1, 3, 7, 14, 30, 90, 180, 365];
const DEFAULT_DAYS = 7;
const [MIB, GIB] = [2 ** 20, 2 ** 30];
const SIZE_LIMITS = [10 * MIB, 100 * MIB, GIB, 10 * GIB, 100 * GIB].map((bytes) => [String(bytes), size(bytes)]);
const MAX_MESSAGE_CHARS = 2000;

export const periods = (maxDays) => [["1h", "1 hour"],
  ...[...DAYS.filter((days) => days < maxDays), maxDays].map((days) => [`${days}d`, counted(days, "day")])];

export const defaultPeriod = (terms) => `${Math.min(DEFAULT_DAYS, terms.max_days)}d`;

export const warningNotice = (title, warnings) => warnings.length > 0 && html`
  <div role="note" class="notice warn link-warnings">
    <strong>${title}</strong>
    <ul>${warnings.map((warning) => html`<li>${text(sentence(warning))}</li>`)}</ul>
  </div>`;

/** Returns what the user's groups require. If either protection suffices, a code is chosen where it can be mailed. */
function needsOf({ required_protection: required, can_mail: canMail }) {
  const either = required.includes("password-or-code") && !required.includes("password") && !required.includes("code");
  return { password: required.includes("password") || (either && !canMail), code: required.includes("code"), either };
}

/** Returns why the user cannot create any link, or null. */
export const obstacleOf = (terms) => (needsOf(terms).code && !terms.can_mail && !terms.can_send_codes
  ? "Your links need a code that is sent by email, but this server cannot send email. Ask your administrator." : null);

function insert(input, text, start = input.selectionStart, end = input.selectionEnd) {
  input.setRangeText(text, start, end, "end");
  input.dispatchEvent(new Event("input", { bubbles: true }));
}

/** The attributes of a field for several addresses. Enter and pasted line ends separate them, as in a mail program. */
export const ADDRESS_LIST = {
  inputmode: "email", autocapitalize: "off", spellcheck: false,
  onKeyDown(event) {
    if (event.key !== "Enter" || event.isComposing) return;
    event.preventDefault();
    const { value } = event.target;
    if (/[^\s,;]\s*$/.test(value)) insert(event.target, ", ", value.trimEnd().length, value.length);
  },
  onPaste(event) {
    const lines = event.clipboardData.getData("text").trim().split(/[\r\n]+/);
    if (lines.length < 2) return;
    event.preventDefault();
    insert(event.target, lines.map((line) => line.replace(/[\s,;]+$/, "")).join(", "));
  },
};

/** Returns the label of the button that creates a link, and a handler for the form's input that keeps it current. */
export function useSubmitLabel(terms, recipients = "") {
  const [isMailed, setMailed] = useState(Boolean(recipients.trim()));
  const onInput = ({ target }) => target.name === "recipients" && setMailed(Boolean(target.value.trim()));
  return [isMailed || (terms?.can_mail && needsOf(terms).code) ? "Send" : "Create link", onInput];
}

/** `values` are those of an earlier form. `isSingle`: one file is shared. `isMailed`: there are recipients. */
export function LinkFields({ kind, terms, isSingle, isMailed, values = {} }) {
  const needs = needsOf(terms);
  const [isOpen] = useState(Boolean(values.password || values.max_downloads)); // an error may be about one of them
  const options = html`
    <${Field} label="Valid for" name="expires" options=${periods(terms.max_days)}
      value=${values.expires ?? defaultPeriod(terms)} />
    <${Field} label=${needs.password ? "Password" : "Password (optional)"} name="password" type="password"
      autocomplete="new-password" value=${values.password} required=${needs.password}
      hint=${`${terms.password_requirements} Give it to the recipients separately, for example by phone.`} />
    ${terms.can_mail && !needs.code && html`
      <${Field} label="Require a code that is sent to each recipient" name="require_code" type="checkbox"
        checked=${values.require_code ?? needs.either}
        hint=${needs.either ? "Your administrator requires a code or a password."
                            : "A forwarded link is then useless."} />`}
    ${!terms.can_mail && terms.can_send_codes && html`
      <${Field} label=${`Only for these email addresses${needs.code ? "" : " (optional)"}`} name="emails"
        ...${ADDRESS_LIST} autocomplete="off" value=${values.emails} required=${needs.code}
        hint="A visitor must enter a code that is sent to one of them. You pass the link on yourself." />`}
    ${kind === "share" && html`
      <${Field} label="Maximum downloads${isMailed ? " per recipient" : ""} (optional)" name="max_downloads"
        type="number" min="1" max="1000000" value=${values.max_downloads}
        hint=${isMailed ? "How often each recipient can download each file." : `For all recipients together.${
          isSingle ? "" : " Each file and each zip file counts as one download."}`} />`}`;
  return html`
    ${terms.can_mail && html`
      <${Field} label="To" name="recipients" ...${ADDRESS_LIST} autocomplete="email"
        value=${values.recipients} required=${needs.code}
        hint=${`Email addresses, separated by commas. ${needs.code
          ? "Each recipient must confirm theirs with a code."
          : "Leave this empty to get a link that you can copy."}`} />`}
    <${Field} label="Message (optional)" name="message" type="textarea" rows="3" maxlength=${MAX_MESSAGE_CHARS}
      value=${values.message} />
    ${kind === "request" && html`
      <${Field} label="Size limit" name="max_bytes" options=${[...SIZE_LIMITS, ["", "None"]]}
        value=${values.max_bytes ?? String(GIB)} hint="For all files together." />`}
    ${terms.can_notify && html`
      <${Field} label=${`Email me when files ${kind === "share" ? "are downloaded" : "arrive"}`} name="notify"
        type="checkbox" checked=${values.notify ?? true} />`}
    ${terms.can_mail && !needs.password
      ? html`<details open=${isOpen}><summary>Expiry and protection</summary>${options}</details>` : options}`;
}

/** Returns the body of POST /api/links, without the path. Throws an Error if the values contradict each other. */
export function linkBody(kind, terms, values) {
  const { expires, password, max_downloads, emails = "", recipients = "", message, max_bytes, notify = false } = values;
  const needs = needsOf(terms);
  const isMailed = Boolean(recipients.trim());
  // The server decides what an address is. This finds the most common mistake before a long upload.
  const mistyped = !recipients.includes("<") && recipients.split(/[\s,;]+/).find((word) => /^[^@]*\w[^@]*$/.test(word));
  if (mistyped) throw new Error(`“${mistyped}” is not an email address like name@example.org.`);
  const needsCode = isMailed && (needs.code || values.require_code === true);
  if (!isMailed && values.require_code && !(needs.either && password)) {
    throw new Error(`A code needs a recipient. Enter one, or ${needs.either ? "set a password" : "turn the code off"
    } under “Expiry and protection”.`);
  }
  const limit = isMailed ? "max_downloads_per_recipient" : "max_downloads";
  return {
    kind, expires, password: password || null, emails: emails.split(/[\s,;]+/).filter(Boolean),
    ...(max_downloads && { [limit]: Number(max_downloads) }),
    recipients: isMailed ? [recipients] : [], require_code: needsCode, message, notify, show_sender: true,
    ask_name: kind === "request", max_bytes: max_bytes ? Number(max_bytes) : null };
}
