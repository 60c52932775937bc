// Actions on pull jobs, their runs and the records of their files.

import { T } from "../../texts.js";
import { admin, fieldsOf, needed, operator } from "../../actions/fields.js";

/** The fields whose names in the API already have other labels in the panel. */
const RENAMED = {
  from: "remote_directory", names: "remote_names", user: "job_user", to: "target_directory", schedule: "job_schedule",
  after: "afterwards", exclude: "remote_exclude",
};
const settings = fieldsOf("job", { without: ["enabled"] })
  .map((one) => (RENAMED[one.name] ? { ...one, name: RENAMED[one.name], sentAs: one.name } : one));
/** An empty duration would be sent as 0, which takes files at once, or lets them wait forever. */
const editable = settings.map((one) => (one.name.endsWith("_s") ? { ...one, required: true } : one));
const skipExisting = { name: "skip_existing", option: "--skip-existing", type: "checkbox" };
const disabled = {
  name: "unchecked", sentAs: "enabled", option: "--disabled", type: "checkbox", read: (isOff) => !isOff };

/** Returns the values with which a job's edit form starts. */
export const subjectOf = (job) => ({
  ...Object.fromEntries(Object.entries(job).map(([key, value]) => [RENAMED[key] ?? key, value])),
  stable_for_s: `${job.stable_for_s}s`,
  max_wait_s: `${job.max_wait_s}s`,
});

const saved = { reword: (job) => T.pullJobs.saved(job), result: ["outcome"] };
const switched = (verb, enabled) => admin("PATCH /jobs/{name}", `job ${verb} {name}`, { body: { enabled } });

export const ACTIONS = {
  jobAdd: admin("POST /jobs", "job add {name}", {
    fields: [needed("name"), ...settings, skipExisting, disabled], ...saved }),
  jobSet: admin("PATCH /jobs/{name}", "job set {name}", { fields: editable, edits: true, ...saved }),
  jobEnable: switched("enable", true),
  jobDisable: switched("disable", false),
  jobRemove: admin("DELETE /jobs/{name}", "job remove {name}", {
    confirm: "name", leadsTo: "jobs", impact: "job-remove?name" }),
  jobRun: operator("POST /jobs/{name}/run", "job run {name} --no-wait"),
  jobDryRun: operator("POST /jobs/{name}/dry-run", "job run {name} --dry-run", {
    reword: (plan) => T.pullJobs.plan(plan), result: ["outcome", "remote_files"] }),
  jobCancel: operator("POST /jobs/{name}/cancel", "job cancel {name}"),
  jobAcknowledge: operator("POST /jobs/{name}/acknowledge", "job acknowledge {name}", {
    fields: [{ name: "lost_file", option: "-- {}", sentAs: "path" }] }),
  jobSkipExisting: admin("POST /jobs/{name}/skip-existing", "job skip-existing {name}", {
    confirm: "name", reword: ({ files }) => ({ outcome: T.pullJobs.skipped(files) }), result: ["outcome"] }),
  jobForget: admin("POST /jobs/{name}/forget", "job forget {name}", {
    fields: [needed("remote_file", "-- {}", { sentAs: "path" })] }),
};
