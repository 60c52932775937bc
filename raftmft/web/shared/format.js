// Formatting of numbers, sizes, times and untrusted text.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const NUMBERS = new Intl.NumberFormat(undefined, { maximumFractionDigits: 1 });
const two = (value) => String(value).padStart(2, "0");

export const number = (value) => NUMBERS.format(value);

export function size(bytes) {
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** power)}\u00a0${UNITS[power]}`;
}

/** Formats a size in the largest unit that represents it exactly. */
export function exactSize(bytes) {
  const power = UNITS.findLastIndex((_, at) => bytes % 1024 ** at === 0);
  return `${bytes / 1024 ** power} ${UNITS[power]}`;
}

/** "2026-01-31T09:00:00", in the browser's time zone. */
export function localTime(when) {
  const date = new Date(when);
  return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, -5);
}

/** "2026-01-31 09:00:00 +01:00", in the browser's time zone. */
export const time = (when) => `${localTime(when).replace("T", " ")} ${offset(new Date(when))}`;

export function offset(date = new Date()) {
  const minutes = Math.abs(date.getTimezoneOffset());
  return `${date.getTimezoneOffset() > 0 ? "-" : "+"}${two(Math.floor(minutes / 60))}:${two(minutes % 60)}`;
}

/** Escapes invisible and bidirectional control characters in the same way as the audit log. */
export const plain = (text) =>
  text.replace(/[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu,
    (mark) => `\\u${mark.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Quotes a value as a single shell argument. */
export const quoted = (word) =>
  /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${String(word).replaceAll("'", "'\\''")}'`;
