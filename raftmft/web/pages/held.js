// The Pending files page: uploads that are awaiting inspection.

import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, List, when } from "../widgets.js";

export const Held = () => html`
  ${buttons(["inspectionRelease", "inspectionDrop"])}
  <${List} path="/inspections" of="held" label=${T.pages.held} words="inspection list" columns=${{
    id: String, since: (time) => when(time), user: null, path: (_, one) => one.file,
    rule: (_, one) => one.rules.join(", "), error: null,
  }} />`;
