// Follows backup jobs and restores of files after the request that starts them. See `follow` in actions.js.

import { ask } from "./api.js";
import { sentence, T } from "./texts.js";

const WAIT_MS = 1000;
const MAX_STEPS = 200;

/** Waits for a run, prune or verification. The job continues if the dialog is closed. */
export async function followJob(started, { tell, signal }) {
  let job = started;
  while (!job.ended) {
    tell(T.backups.running(job));
    job = await ask("GET", `/backup-jobs/${job.id}`, { query: { wait_ms: WAIT_MS }, signal });
  }
  if (job.state !== "done") throw new Error(job.error);
  const { removed_snapshots: removed = [], warnings = [] } = job.result;
  return { outcome: [T.backups.result(job), ...warnings.map(sentence)].join(" "), removed };
}

/** Waits for the plan of a restore and, unless this is a trial, carries it out. Closing the dialog stops it. */
export async function followRestore(created, { isTrial, tell, signal }) {
  const path = `/file/restores/${created.id}`;
  async function settled(first) {
    let restore = first;
    while (["planning", "running"].includes(restore.state)) {
      tell(T.backups.restoreProgress(restore));
      restore = await ask("GET", path, { signal });
    }
    return restore;
  }
  try {
    const plan = await settled(created);
    if (plan.error) throw new Error(plan.error);
    const restore = isTrial ? plan : await settled(await ask("POST", `${path}/start`, { signal }));
    if (restore.error) throw new Error(T.backups.restoreStopped(restore.error));
    const { steps } = await ask("GET", `${path}/steps`, { query: { undone: !isTrial, limit: MAX_STEPS + 1 }, signal });
    const lines = steps.slice(0, MAX_STEPS).map(T.backups.restoreStep);
    if (steps.length > MAX_STEPS) lines.push(T.backups.moreSteps);
    return { outcome: T.backups.restoreSummary(restore), steps: lines, problems: restore.counts.problems };
  } finally {
    await ask("DELETE", path).catch(() => {}); // the node discards an abandoned plan by itself
  }
}

/** Restores the files and then the settings of a user or folder that the first request has recreated. */
export async function followRecreation(found, { body: { kind, name, from, enable }, isTrial, tell, signal }) {
  if (["exists", "restored"].includes(found.state)) throw new Error(T.backups.notRemoved(name));
  if (isTrial) return { outcome: T.backups.recreated(found) };
  const [path, { snapshot }] = [kind === "user" ? `/${name}` : `/:${name}`, found];
  const to = found.state === "incomplete" ? path : undefined; // with a destination, newer work is not replaced
  const created = await ask("POST", "/file/restores", { body: { path, all: true, from, snapshot, to }, signal });
  const { steps, problems } = await followRestore(created, { tell, signal });
  const { restored, warnings } = await ask("POST", "/recreate/finish", {
    body: { kind, name, from, enable, snapshot, complete: !problems } });
  if (problems) throw new Error(T.backups.restoreProblems(problems, steps[0]));
  return { outcome: T.backups.recreated({ ...found, restored, warnings }) };
}
