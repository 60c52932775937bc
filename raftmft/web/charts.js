// Charts of the last hour, with one line per member. For accessibility, the lines also differ in their dash patterns,
// and the legend shows the current values as text.

import { html, useEffect, useRef } from "./preact.js";
import { number, size, time } from "./shared/format.js";
import { T } from "./texts.js";

const COLOURS = ["#2b7de0", "#d9730d", "#1a9c6b", "#b05cc9", "#d84a62", "#8a8f23"];
const DASHES = [[], [8, 4], [2, 3], [12, 3, 2, 3], [4, 4]];
const HEIGHT = 150;
const LEAST_S = 120;
const GAP_S = 20;
const rate = (bytes) => T.aSecond(size(bytes));
const BINARY = Array.from({ length: 44 }, (_, power) => 2 ** power);
/** For each value of a sample, in order: its formatter, the minimum top of the axis, and the axis increments. */
const CHARTS = { received: [rate, 4096, BINARY], sent: [rate, 4096, BINARY], operations: [number, 4],
  sessions: [number, 4] };

export const Charts = ({ live }) => html`
  <div class="charts">
    ${Object.keys(CHARTS).map((what, column) => html`<${Chart} ...${{ live, what, column }} />`)}
  </div>`;

function Chart({ live: { members, samples }, what, column }) {
  const [box, plot] = [useRef(), useRef()];
  const names = Object.keys(members).sort();
  useEffect(() => {
    const [element, made] = [box.current, new uPlot(options(names, ...CHARTS[what]), null, box.current)];
    // The observer also reports the removal of the element, which precedes the clean-up.
    const resize = () => element.isConnected && made.setSize({ width: element.clientWidth, height: HEIGHT });
    const watch = new ResizeObserver(resize);
    watch.observe(element);
    plot.current = made;
    return () => {
      watch.disconnect();
      made.destroy();
    };
  }, [names.join("/")]);
  useEffect(() => {
    // Leave a gap in the line where samples are missing.
    const rows = samples.flatMap((one, at) =>
      (samples[at + 1]?.[0] > one[0] + GAP_S ? [one, [one[0] + 1, {}]] : [one]));
    plot.current.setData([rows.map(([second]) => second),
      ...names.map((name) => rows.map(([, all]) => all[members[name].id]?.[column] ?? null))]);
    plot.current.setLegend();
  }, [samples, names.join("/")]);
  return html`<figure><figcaption>${T.charts[what]}</figcaption><div ref=${box} /></figure>`;
}

function options(names, show, least, steps) {
  const line = { stroke: "#8884", width: 1 };
  const axis = { stroke: () => getComputedStyle(document.body).color, grid: line, ticks: line };
  const legend = (format) => (plot, value, series, at) => {
    const found = at == null ? plot.data?.[series]?.at(-1) : value;
    return found == null ? T.unknown : format(found);
  };
  const clock = (second) => time(second * 1000).slice(11);
  return {
    width: 200,
    height: HEIGHT,
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: (_, first, last) => (last == null ? [null, null] : [Math.min(first, last - LEAST_S), last]) },
      y: { range: (_, __, most) => [0, Math.max(least, 1.1 * most)] },
    },
    axes: [
      { ...axis, size: 30, incrs: [60, 120, 300, 600, 900, 1800, 3600],
        values: (_, seconds) => seconds.map((second) => clock(second).slice(0, 5)) },
      { ...axis, size: steps ? 80 : 50, space: 25, values: (_, all) => all.map(show), ...(steps && { incrs: steps }) },
    ],
    series: [
      { label: T.labels.time, value: legend(clock) },
      ...names.map((label, at) => ({ label, value: legend(show), width: 2, points: { show: false },
        stroke: COLOURS[at % COLOURS.length], dash: DASHES[at % DASHES.length] })),
    ],
  };
}
