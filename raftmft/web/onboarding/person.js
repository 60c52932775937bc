// Onboards a person in one form, which creates the user and then the invitation.

import { ask, useAnswer } from "../api.js";
import { Choices, Field, Fields, Input } from "../forms/controls.js";
import { invited } from "../pages/invitations.js";
import { copy } from "../pages/sheet.js";
import { html, useLayoutEffect, useRef, useState } from "../preact.js";
import { sentence, T } from "../texts.js";
import { errorNotice, href, link, text, warningsOf } from "../widgets.js";
import { Folders, OF_USER, requestOf } from "./steps.js";

const WORDS = T.onboarding.person;
const MAX_GROUP_BOXES = 8;
const NO_WORDS = Object.create(null);
const ADVANCED = [OF_USER.quota_bytes, OF_USER.expires, OF_USER.note];

export function Person({ mayGrant, onAgain }) {
  const [created, setCreated] = useState();
  return created
    ? html`<${Invitation} created=${created} onAgain=${onAgain} />`
    : html`<${Form} mayGrant=${mayGrant} onCreated=${setCreated} />`;
}

function Form({ mayGrant, onCreated }) {
  const [{ busy, error }, setState] = useState({});
  const { value: cluster } = useAnswer("/panel/onboard");
  const groups = useAnswer("/panel/names", { of: "groups" });
  const form = useRef();
  useLayoutEffect(() => form.current.elements.display_name.focus(), []);

  async function submit(event) {
    event.preventDefault();
    if (busy) return;
    setState({ busy: true });
    try {
      const { body } = await requestOf([form.current]);
      if (form.current.elements.may_link?.checked) body.user.links = "share,request";
      onCreated(await ask("POST", "/panel/onboard", { body: { ...body, person: true } }));
    } catch ({ message }) {
      setState({ error: message });
    }
  }

  const hints = mayGrant ? T.onboarding.hints : T.onboarding.managerHints;
  const names = groups.value?.names;
  const unfold = (event) => (event.currentTarget.open = true);
  return html`
    <form ref=${form} class="card step" aria-busy=${groups.time ? null : "true"} onSubmit=${submit}
      onInput=${() => error && setState({})}>
      <h2>${WORDS.title}</h2><p class="note">${WORDS.about}</p>
      ${cluster?.web_problem && html`<p class="notice bad">${text(sentence(cluster.web_problem))}</p>`}
      <${Input} name="display_name" label=${WORDS.fullName} hint=${null} autocapitalize="words" />
      <${Input} name="email" hint=${cluster?.can_mail === false ? WORDS.noMail : WORDS.mail} inputmode="email"
        required />
      ${groups.error || names?.length > MAX_GROUP_BOXES ? html`<${Field} field=${OF_USER.groups} hints=${hints} />`
        : names?.length > 0 && html`
          <${Choices} name="groups" choices=${names} words=${NO_WORDS} about=${NO_WORDS} hint=${hints.groups} />`}
      ${mayGrant && html`
        <${Input} type="checkbox" name="may_link" label=${WORDS.mayLink} hint=${WORDS.links} value=${true} />`}
      <details onInvalidCapture=${unfold}>
        <summary>${T.more}</summary>
        <${Input} name="name" label=${WORDS.userName} hint=${WORDS.defaultName} />
        <${Fields} fields=${ADVANCED} hints=${T.onboarding.hints} />
        ${mayGrant && html`<${Folders} onError=${({ message }) => setState({ error: message })} />`}
      </details>
      ${errorNotice(error)}
      <div class="buttons next">
        <span role="status">${busy && T.working}</span>
        <button type="button" disabled=${busy} onClick=${() => (location.hash = href("onboard"))}>
          ${T.onboarding.back}
        </button>
        <button class="primary">${WORDS.invite}</button>
      </div>
    </form>`;
}

/** The user exists by now, so a failed invitation can be repeated here, or later on the user's page. */
function Invitation({ created, onAgain }) {
  const [{ answer, error }, setState] = useState({});
  const [copied, setCopied] = useState("");
  const heading = useRef();
  function invite(body) {
    heading.current.focus();
    setState({});
    ask("POST", `/users/${encodeURIComponent(created.name)}/invitation`, { body })
      .then((answer) => setState({ answer }), ({ message }) => setState({ error: message }));
  }
  const copyLink = () => copy(answer.url).then(() => setCopied(WORDS.copied), () => setCopied(WORDS.cannotCopy));
  useLayoutEffect(() => invite({}), []);
  return html`
    <p class="notice good">${text(T.onboarding.created(created))}</p>
    ${warningsOf({ warnings: created.access_warnings ?? [] })}
    <div class="card step">
      <h2 ref=${heading} tabindex="-1">${WORDS.invitation}</h2>
      <div role="status">${answer ? invited(answer) : !error && html`<p>${T.working}</p>`}</div>
      ${answer?.url && html`
        <div class="buttons">
          <button class="primary" onClick=${copyLink}>${WORDS.copy}</button><span role="status">${copied}</span>
        </div>`}
      ${error && html`
        ${errorNotice(WORDS.failed(error))}
        <div class="buttons">
          <button class="primary" onClick=${() => invite({})}>${WORDS.retry}</button>
          <button onClick=${() => invite({ link: true })}>${WORDS.getLink}</button>
        </div>`}
    </div>
    <p class="links">
      ${link(T.onboarding.openUser, "user", { name: created.name })}
      <button class="quiet" onClick=${onAgain}>${WORDS.again}</button>
    </p>`;
}
