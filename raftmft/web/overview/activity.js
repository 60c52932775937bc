// Bar charts of the transfers of each hour, day or month. Each bar is a link to its transfers.

import { useAnswer } from "../api.js";
import { completeness } from "../pages/transfers.js";
import { html, useState } from "../preact.js";
import { number, size } from "../shared/format.js";
import { T } from "../texts.js";
import { errorNotice, href, section } from "../widgets.js";
import { here, place } from "../widgets/place.js";

const WORDS = T.activity;
const { timeZone = "" } = Intl.DateTimeFormat().resolvedOptions();
const hoursBehind = Math.round(new Date().getTimezoneOffset() / 60);
/** A browser may report "+03:00" or "Etc/Unknown", which are not names of zones. */
export const ZONE = /^(?!Etc\/Unknown)[A-Z]/.test(timeZone)
  ? timeZone : `Etc/GMT${hoursBehind < 0 ? "" : "+"}${hoursBehind}`;
const formatter = (options) => new Intl.DateTimeFormat(T.language, { hourCycle: "h23", ...options });
/** For each range: how the axis and a description name a bar, and at how many bars the axis has a label. */
const RANGES = {
  "24h": {
    tick: formatter({ hour: "2-digit", minute: "2-digit" }), every: 6,
    name: formatter({ weekday: "short", hour: "2-digit", minute: "2-digit", timeZoneName: "short" }),
  },
  "30d": {
    tick: formatter({ month: "short", day: "numeric" }), every: 7,
    name: formatter({ weekday: "short", month: "short", day: "numeric" }),
  },
  "12mo": { tick: formatter({ month: "short" }), every: 2, name: formatter({ month: "long", year: "numeric" }) },
};
/** For each chart: the two counts of a bar, their formatter, and the filter of the Transfers page that lists them. */
const CHARTS = {
  files: { parts: ["uploads", "downloads"], show: number, result: "ok" },
  bytes: { parts: ["upload_bytes", "download_bytes"], show: size, result: "ok" },
  failures: { parts: ["failed", "undelivered"], show: number, result: "failed" },
};
const STEPS = { ArrowLeft: -1, ArrowRight: 1 };
const sum = (values) => values.reduce((total, value) => total + value, 0);

const chosenRange = ({ range } = place().query) => (Object.hasOwn(RANGES, range) ? range : "24h");

/** Loads the figures of the range in the page's query, for one user or for all that the administrator sees. */
export const useActivity = (user) => useAnswer("/reports/activity", { range: chosenRange(), zone: ZONE, user });

/** The links that choose the range. */
export const rangeLinks = () => html`
  <nav class="ranges" aria-label=${WORDS.period}>
    ${Object.keys(RANGES).map((range) => html`
      <a href=${here({ ...place().query, range })} aria-current=${range === chosenRange() ? "true" : null}>${
        WORDS.ranges[range]}</a>`)}
  </nav>`;

/** The three charts of a result of `useActivity`. */
export function ActivityCharts({ state: { time, error, value }, user }) {
  if (!time) return html`<p class="empty activity" aria-busy="true">${T.loading}</p>`;
  if (error) return errorNotice(error.message);
  return html`
    ${completeness(value)}
    <div class="activity">
      ${Object.keys(CHARTS).map((what) => html`<${Chart} what=${what} bars=${value.bars} user=${user} />`)}
    </div>`;
}

export const UserActivity = ({ user }) => html`
  ${section(WORDS.ofUser, rangeLinks())}
  <${ActivityCharts} state=${useActivity(user)} user=${user} />`;

/** The caption has the totals, or the values of the bar under the pointer. The bars together are one tab stop. */
function Chart({ what, bars, user }) {
  const { parts, show, result } = CHARTS[what];
  const { tick, every, name } = RANGES[chosenRange()];
  const [pointed, point] = useState();
  const totalOf = (bar) => sum(parts.map((part) => bar[part]));
  const highest = Math.max(...bars.map(totalOf));
  const newest = bars.findLast(totalOf);
  const shown = bars.includes(pointed) ? [pointed] : bars;
  const nameOf = (bar) => name.format(new Date(bar.since));
  const amount = (part, some) => `${show(sum(some.map((bar) => bar[part])))} ${WORDS.parts[part]}`;
  const column = (bar) => totalOf(bar) > 0 && html`
    <a href=${href("transfers", { user, result, since: bar.since, until: bar.until })}
      aria-label="${nameOf(bar)}: ${parts.map((part) => amount(part, [bar])).join(", ")}"
      tabindex=${bar === newest ? 0 : -1} onMouseEnter=${() => point(bar)} onMouseLeave=${() => point()}
      onFocus=${() => point(bar)} onBlur=${() => point()}>
      ${parts.map((part) => bar[part] > 0 && html`
        <span class="of-${part}" style=${{ height: `${100 * bar[part] / highest}%` }} />`)}
    </a>`;
  const label = (bar, at) => (bars.length - 2 - at) % every === 0 && tick.format(new Date(bar.since));
  return html`
    <figure data-chart=${what}>
      <figcaption>
        <span>${WORDS.charts[what]}${shown !== bars && html` <small>${nameOf(pointed)}</small>`}</span>
        <strong>${show(sum(shown.map(totalOf)))}</strong>
      </figcaption>
      <p class="legend">${parts.map((part) => html`<span><i class="of-${part}" />${amount(part, shown)}</span>`)}</p>
      <div class="bars" data-highest=${highest ? show(highest) : ""} onKeyDown=${moveFocus}>
        ${bars.map((bar, at) => html`<div data-tick=${label(bar, at) || ""}>${column(bar)}</div>`)}
      </div>
    </figure>`;
}

function moveFocus({ key, target, currentTarget }) {
  const links = [...currentTarget.querySelectorAll("a")];
  links[links.indexOf(target) + STEPS[key]]?.focus();
}
