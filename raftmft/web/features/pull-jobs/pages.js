// The pages for pull jobs: all jobs, and one job with its runs and files.
//
// Runs and progress come from the live status. Polling the API instead would keep an idle sign-in from expiring.

import { mayDo } from "../../actions.js";
import { subjectOf } from "./actions.js";
import { useAnswer } from "../../api.js";
import { quoted, size } from "../../shared/format.js";
import { html, Panel, useContext, useRef } from "../../preact.js";
import { T } from "../../texts.js";
import {
  badge, buttons, code, emptyState, errorNotice, facts, Filter, Input, link, Loaded, oneOrAll, PAGE_ROWS, pageActions,
  pager, section, Table, text, tonedBadge, when,
} from "../../widgets.js";
import { LongList, useLongList } from "../../pages/long-list.js";

const WORDS = T.pullJobs;
const FILE_STATES = [
  "taken", "held", "removed", "refused", "skipped", "failed", "waiting", "ready", "existing", "lost", "acknowledged"];
const NOT_FORGETTABLE = ["held", "waiting", "ready", "lost"];
const TONES = { broken: "bad", failed: "bad", refused: "bad", lost: "bad", incomplete: "warn" };
const MAX_PROBLEMS = 5;

const toneOf = ({ state }) => TONES[state];
const pathOf = (name) => `/jobs/${encodeURIComponent(name)}`;
const problems = ({ name, problems }) => problems.map((line) => errorNotice(WORDS.broken(name, line)));
const fileBadge = (state) => (state === "removed" ? tonedBadge("good", WORDS.removed, state) : badge(state));
const runAction = (job, role) => (job.running ? "jobCancel" : (job.enabled || role === "admin") && "jobRun");

/** Returns a function that updates a job from `answer` with the live status, once that is the newer of the two. */
function useCurrent(answer) {
  const { live } = useContext(Panel);
  const atLoad = useRef({});
  if (atLoad.current.time !== answer.time) atLoad.current = { time: answer.time, now_ms: live.now_ms };
  const statuses = (live.now_ms !== atLoad.current.now_ms && live.pull_jobs) || {};
  return (job) => (Object.hasOwn(statuses, job.name) ? { ...job, ...statuses[job.name] } : job);
}

function Jobs() {
  const { role } = useContext(Panel);
  const list = useLongList("/jobs", "jobs", ["state", "name", "connection", "last_run"]);
  const current = useCurrent(list);
  const first = html`
    ${buttons(["jobAdd"])}
    ${mayDo(role, "operator") && html`<p>${link(WORDS.connections, "connections")}</p>`}`;
  const above = (rows) => rows.filter(({ state }) => state === "broken").flatMap(problems).slice(0, MAX_PROBLEMS);
  return html`
    ${pageActions(buttons(["jobAdd"]))}
    <${LongList} list=${list} label=${WORDS.all} words="job list" current=${current} above=${above} tone=${toneOf}
      empty=${emptyState(...WORDS.none, first)}
      select=${{ key: ({ name }) => name, actions: ["jobEnable", "jobDisable", "jobRemove"] }}
      sortBy=${{ last_run: ({ last_run }) => last_run?.began ?? "" }} columns=${{
        name: (name) => link(name, "job", { name }),
        state: badge,
        connection: null,
        last_run: (run) => when(run?.began, ""),
        run_result: (_, { running, last_run }) => (running ?? last_run)?.text ?? "",
        next_run: (next, { running }) => (running ? badge("running") : when(next, "")),
        actions: (_, job) => buttons([runAction(job, role)], job, job.name),
      }} />`;
}

function Job({ query: { name = "?", state, before } }) {
  const { role } = useContext(Panel);
  const answer = useAnswer(pathOf(name));
  const current = useCurrent(answer);
  const job = answer.value && current(answer.value);
  const show = () => html`
    ${pageActions(buttons([runAction(job, role), "jobDryRun", "jobSet", job.enabled ? "jobDisable" : "jobEnable",
      !job.running && "jobSkipExisting", "jobRemove"], subjectOf(job), name))}
    ${problems(job)}
    ${job.warnings.map((line) => html`<p class="notice warn">${text(WORDS.warning(line))}</p>`)}
    ${job.state === "failed" && job.last_run.state === "failed" && errorNotice(WORDS.failed(job))}
    ${job.lost_files > 0 && html`<${Lost} job=${job} />`}
    ${job.running && html`<${Running} run=${job.running} />`}
    ${facts({
      state: badge(job.state),
      connection: mayDo(role, "operator") ? link(job.connection, "connection", { name: job.connection })
        : job.connection,
      remote_directory: WORDS.source(job), remote_names: job.names,
      ...(job.exclude.length > 0 && { remote_exclude: job.exclude.join(", ") }),
      taken_when: WORDS.readiness(job), afterwards: WORDS.afterwards(job),
      ...(job.former_archives.length > 0 && { former_archives: job.former_archives.join(", ") }),
      job_user: link(job.user, "user", { name: job.user }),
      target_directory: WORDS.target(job), if_exists: job.if_exists,
      job_schedule: code(job.schedule) || WORDS.onRequest,
      ...(job.next_run && { next_run: when(job.next_run) }), last_success: when(job.last_success),
      taken_total: WORDS.total(job),
    })}
    ${job.last_run?.failed > 0 && html`<${Failures} run=${job.last_run} />`}`;
  return html`
    <${Loaded} state=${answer} show=${show} words="job show ${quoted(name)}" />
    ${job && html`
      <${Runs} job=${job} />
      <${Files} name=${name} state=${state} before=${before} added=${job.files - answer.value.files} />`}`;
}

function Lost({ job: { name, lost_files } }) {
  return html`
    <div class="notice bad" role="alert">
      <p>${text(WORDS.lost(lost_files))} ${link(WORDS.showLost, "job", { name, state: "lost" })}</p>
      ${buttons(["jobAcknowledge"], { name }, name)}
    </div>`;
}

function Running({ run }) {
  return html`
    <div class="notice">
      <p>${text(WORDS.running(run))}</p>
      ${run.progress?.total > 0 && html`
        <progress max=${run.progress.total} value=${run.progress.done} aria-label=${run.progress.file} />`}
    </div>`;
}

function Failures({ run: { failures, failed } }) {
  return html`
    ${section(WORDS.failures)}
    <${Table} label=${WORDS.failures} rows=${failures} sort=${false} tone=${() => "warn"} columns=${{
      remote_file: (_, { path }) => path, file_detail: (_, { reason }) => reason,
    }} />
    ${failed > failures.length && html`<p class="note">${WORDS.otherFailures(failed - failures.length)}</p>`}`;
}

function Runs({ job }) {
  const answer = useAnswer(`${pathOf(job.name)}/runs`);
  const seen = useRef({});
  if (seen.current.time !== answer.time) seen.current = { time: answer.time, runs: new Map() };
  const show = ({ runs }) => {
    // The live status has only the latest runs, so those that it has shown since the list was loaded are remembered.
    if (job.last_run) seen.current.runs.set(job.last_run.id, job.last_run);
    const ended = new Map([...runs.filter((run) => run.ended).map((run) => [run.id, run]), ...seen.current.runs]);
    const newestFirst = [...ended.values()].sort((a, b) => b.id - a.id);
    const unfolded = newestFirst.filter((run, at) => !isFoldedInto(newestFirst[at - 1], run));
    const rows = [...(job.running && !ended.has(job.running.id) ? [job.running] : []), ...unfolded];
    return html`
      <${Table} label=${WORDS.runs} rows=${rows.slice(0, PAGE_ROWS)} sort=${false} tone=${toneOf}
        empty=${emptyState(...WORDS.noRuns)} columns=${{
          began: (time) => when(time), state: badge, run_result: (_, run) => WORDS.result(run),
          started_by: (_, { actor }) => actor || WORDS.bySchedule, run_member: (_, { member }) => member,
        }} />`;
  };
  return html`
    ${section(WORDS.runs)}
    <${Loaded} state=${answer} show=${show} words="job runs ${quoted(job.name)}" />`;
}

/** The node replaces a run that changed nothing by the next one, if that has the same result. */
const isFoldedInto = (next, run) => next?.repeats > run.repeats && next.text === run.text && !run.actor;

function Files({ name, state, before, added }) {
  const { reload } = useContext(Panel);
  const detail = (_, { target, detail, retry }) =>
    [target && WORDS.storedAs(target), detail, retry && WORDS.nextTry(retry)].filter(Boolean).join("; ");
  const show = ({ files, more }) => html`
    ${added > 0 && html`<p class="notice">${WORDS.newFiles(added)} <button onClick=${reload}>${T.refresh}</button></p>`}
    <${Table} label=${WORDS.files} rows=${files} sort=${false} tone=${toneOf} searched=${!!state}
      empty=${emptyState(...WORDS.noFiles)} columns=${{
        remote_file: (_, { path, transfer }) => (transfer ? link(path, "transfer", { id: transfer }) : path),
        state: fileBadge, time: (time) => when(time), size, file_detail: detail,
        actions: (_, { path, state }) =>
          buttons([!NOT_FORGETTABLE.includes(state) && "jobForget"], { name, remote_file: path }, path),
      }} />
    ${pager("before", more && files.at(-1).id)}`;
  const answer = useAnswer(`${pathOf(name)}/files`, { state, before, limit: PAGE_ROWS });
  return html`
    ${section(WORDS.files)}
    <${Filter}>
      <input type="hidden" name="name" value=${name} />
      <${Input} name="state" choices=${["", ...FILE_STATES]} value=${state} />
    <//>
    <${Loaded} state=${answer} show=${show}
      words="job files ${quoted(name)}${state ? ` --state ${quoted(state)}` : ""}" />`;
}

export const PAGES = {
  jobs: { component: Jobs, section: "automation", after: "rules" },
  job: { component: Job, above: "jobs" },
};
export const PROBLEMS = {
  "rescued-job-files": ["bad", oneOrAll("job", "jobs")],
  "lost-job-files": ["bad", oneOrAll("job", "jobs")],
  "broken-jobs": ["bad", oneOrAll("job", "jobs")],
  "failing-jobs": ["bad", oneOrAll("job", "jobs")],
  "job-subdirectories": ["warn", oneOrAll("job", "jobs")],
  "failed-job-files": ["warn", oneOrAll("job", "jobs")],
};
