// The Events page.

import { useAnswer } from "../api.js";
import { html } from "../preact.js";
import { T } from "../texts.js";
import { buttons, Filter, Input, Loaded, pager, Table, when } from "../widgets.js";

export function Events({ query }) {
  const show = ({ events, more }) => html`
    <${Table} label=${T.pages.events} rows=${events} columns=${{
      id: String, time: (_, one) => when(one.facts.time), rule: null, state: null,
      what: (_, { facts }) => `${facts.event} ${facts.file || facts.user || facts.detail}`,
      error: (error, one) => (one.waits_for ? T.waitsFor(one.waits_for) : error),
    }} />
    ${pager("before", more && events.at(-1).id)}`;
  return html`
    ${buttons(["eventRetry", "eventDrop"])}
    <${Filter}>
      <${Input} name="rule" value=${query.rule} />
      <${Input} name="state" choices=${["", "waiting", "failed", "done"]} value=${query.state} />
    <//>
    <${Loaded} state=${useAnswer("/events", query)} show=${show} words="event list" />`;
}
