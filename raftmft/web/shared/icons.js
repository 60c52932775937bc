// Line icons on a grid of 16 by 16. They are decorative: the text next to an icon always says the same.

import { html } from "./preact.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(8, 8, 6);
const SHEET = "M9.5 1.5h-6v13h9v-10zM9.5 1.5v3h3";
const PERSON = `${circle(6, 5, 2.5)}M1.5 14c0-3 2-4.5 4.5-4.5s4.5 1.5 4.5 4.5`;
const SHIELD = "M8 1.5l5.5 2v4c0 3.5-2.5 6-5.5 7-3-1-5.5-3.5-5.5-7v-4z";
const FOLDER = "M1.5 3h4.5l1.5 2h7v8h-13z";

const PATHS = {
  // states
  good: `${RING}M5.5 8.2l1.8 1.8 3.2-3.6`,
  warn: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  bad: "M4 4l8 8M12 4l-8 8",
  busy: `${RING}M8 4.5v3.5l2.3 1.5`,
  idle: `${RING}M5.5 8h5`,
  // lists
  unsorted: "M5 6l3-3 3 3M5 10l3 3 3-3",
  ascending: "M8 13v-10M4.5 6.5l3.5-3.5 3.5 3.5",
  descending: "M8 3v10M4.5 9.5l3.5 3.5 3.5-3.5",
  search: `${circle(7, 7, 4.5)}M10.5 10.5l3.5 3.5`,
  empty: "M1.5 9l2-6h9l2 6v4.5h-13zM1.5 9h4l1 2h3l1-2h4",
  file: SHEET,
  dir: FOLDER,
  link: "M3 13v-3a4 4 0 0 1 4-4h6M10 3l3 3-3 3",
  home: "M2 7.5l6-5.5 6 5.5M3.5 6.5v7.5h9v-7.5M6.5 14v-4h3v4",
  // the menu
  transfers: "M2 5h11M10.5 2l3 3-3 3M14 11h-11M5.5 8l-3 3 3 3",
  calendar: "M2 3.5h12v10.5h-12zM2 7h12M5 1.5v3M11 1.5v3",
  chart: "M2 2v12h12M5.5 11v-3M8.5 11v-7M11.5 11v-5",
  pulse: "M1.5 8h3l2-5 3 10 2-5h3",
  log: `${SHEET}M6 8h4M6 11h4`,
  user: `${circle(8, 5, 2.8)}M2.5 14.5c0-3 2.5-4.5 5.5-4.5s5.5 1.5 5.5 4.5`,
  group: `${PERSON}M10.5 2.7a2.5 2.5 0 0 1 0 4.6M12.5 10c1.2.7 2 2 2 4`,
  onboard: `${PERSON}M12.5 4v4M10.5 6h4`,
  tree: "M6 2h4v3.5h-4zM1.5 10.5h4v3.5h-4zM10.5 10.5h4v3.5h-4zM8 5.5v2.5M3.5 10.5v-2.5h9v2.5",
  certificate: `${circle(8, 6, 4)}M5.5 9.5l-1 5 3.5-1.5 3.5 1.5-1-5`,
  ban: `${RING}M3.8 3.8l8.4 8.4`,
  upload: "M8 10.5v-8M4.5 6l3.5-3.5 3.5 3.5M2 10.5v3h12v-3",
  download: "M8 2.5v8M4.5 7l3.5 3.5 3.5-3.5M2 10.5v3h12v-3",
  disk: "M1.5 9l2-6h9l2 6v4h-13zM1.5 9h13M11.5 11h.1",
  archive: "M1.5 2.5h13v3h-13zM2.5 5.5v8h11v-8M6.5 8.5h3",
  bolt: "M9 1.5l-6 7.5h4.5l-.5 5.5 6-7.5h-4.5z",
  list: "M5.5 4h8.5M5.5 8h8.5M5.5 12h8.5M2.2 4h.1M2.2 8h.1M2.2 12h.1",
  servers: "M2 2h12v5h-12zM2 9h12v5h-12zM4.5 4.5h.1M4.5 11.5h.1",
  gateway: "M8 1.5v3.5M8 11v3.5M1.5 8h13M12 5.5l2.5 2.5l-2.5 2.5M4 5.5l-2.5 2.5l2.5 2.5",
  envelope: "M1.5 3.5h13v9h-13zM1.5 4l6.5 5 6.5-5",
  plug: "M5.5 1.5v3.5M10.5 1.5v3.5M3.5 5h9v2a4.5 4.5 0 0 1-9 0zM8 11.5v3",
  sliders: "M2 4.5h12M2 11.5h12M5.5 2.5v4M10.5 9.5v4",
  code: "M5 4.5l-3.5 3.5 3.5 3.5M11 4.5l3.5 3.5-3.5 3.5M9 3l-2 10",
  key: `${circle(5, 11, 3)}M7.2 8.8l6.3-6.3M11 5l2 2`,
  shield: SHIELD,
  lock: "M3 7h10v7h-10zM5 7v-2a3 3 0 0 1 6 0v2",
  history: "M2.2 9a6 6 0 1 0 1-4.5M2.5 1.8v3.2h3.2M8 5v3l2 1.5",
};

export const icon = (name) => html`
  <svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${PATHS[name] ?? PATHS.file} /></svg>`;
