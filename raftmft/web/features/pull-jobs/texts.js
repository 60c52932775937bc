// The text of the pages for pull jobs.

import { number, size, time } from "../../shared/format.js";
import { action, counted, edit, sentence } from "../../shared/phrases.js";

const PLANNED = {
  wait: "not ready yet", remove: "to remove from the server", done: "taken earlier", skip: "to skip",
  problem: "with problems", ignore: "ignored",
};
const warning = (line) => `Warning: ${line}.`;
const SAVED = "The job is saved.";

export const TEXTS = {
  pages: { jobs: "Jobs", job: "Job" },
  about: { jobs: "Pull jobs fetch files from partners' servers, and take each file exactly once." },
  problems: {
    "broken-jobs": ["Broken jobs", "Show the job"], "failing-jobs": ["Failing jobs", "Show the job"],
    "failed-job-files": ["Remote files", "Show the job"], "lost-job-files": ["Lost files", "Show the job"],
    "rescued-job-files": ["Rescued files", "Show the job"],
    "job-subdirectories": ["Remote directories", "Show the job"],
  },
  labels: {
    connection: "Connection", remote_directory: "Remote directory", remote_names: "File names",
    job_user: "Store as user", target_directory: "Target directory", job_schedule: "Schedule",
    afterwards: "Remote file afterwards", remote_exclude: "Exclude", former_archives: "Former archives",
    move_to: "Move to", recursive: "Include subdirectories", stable_for_s: "Unchanged for", marker: "Marker file",
    if_exists: "If the name exists", last_run: "Last run", last_success: "Last success", run_result: "Result",
    taken_when: "Takes a file", taken_total: "Taken in total", remote_file: "Remote file", remote_files: "Remote files",
    file_detail: "Details", run_member: "Member", max_wait_s: "Report after waiting for",
    if_unchanged: "If only the time or path changes", skip_existing: "Skip existing files", lost_file: "Remote file",
  },
  hints: {
    remote_directory: "A relative path begins at the connection's directory, which is the default.",
    remote_names: "Example: *.xml,!test*. Default: any name. Temporary names are never taken.",
    remote_exclude: "Files and whole directories to leave out, one on each line. Examples: archive, .*, /eu/old.",
    former_archives: "Directories that files were moved to earlier, one on each line. The job does not enter them.",
    job_user: "The files become this user's uploads, so the user's rights, quota and rules apply.",
    target_directory: "As that user sees it, such as /inbox/bank. Default: /.",
    job_schedule: "Examples: every 5m, or 30 6 * * mon-fri Europe/Berlin. Leave it empty to run only on request.",
    afterwards: "A remote file is deleted or moved only after it is safely stored here.",
    move_to: "If remote files are moved: the directory on the partner's server.",
    stable_for_s: "A file is taken once it has not changed for this time. Default: 30s.",
    marker: "A file is taken only once this file exists beside it. Examples: {{name}}.done, {{stem}}.ok.",
    if_exists: "With rename, both files are kept, and the new one gets a number.",
    max_wait_s: "A file that is still not ready after this time needs attention. Default: 6h.",
    if_unchanged: "With skip, a taken file is not stored again if its content is the same.",
    lost_file: "Leave it empty to acknowledge all lost files.",
    skip_existing: "The job never takes the files that are on the server now.",
  },
  actions: {
    jobAdd: action("Add job", "Fetches files from a partner's server, and stores them as the uploads of a user.", {
      submit: "Add", after: SAVED, hints: { unchecked: "To check the job with a dry run before it takes any file." } }),
    jobSet: edit("Only the fields that you change are saved. The job keeps its records of the files that it has taken.",
      { after: SAVED }),
    jobEnable: action("Enable", "The job runs on its schedule."),
    jobDisable: action("Disable", "Stops the scheduled runs, and cancels a run in progress. Its records are kept."),
    jobRemove: action("Remove", "Removes the job and its history. The files that it has fetched are kept."),
    jobRun: action("Run now", "Fetches the files that are ready, and retries those that have failed. If the job "
      + "deletes or moves remote files, this run does so too."),
    jobDryRun: action("Dry run", "Lists the remote files, and what a run would do with each of them.",
      { submit: "List files", after: "Nothing was changed." }),
    jobCancel: action("Cancel run", "Stops the run. The next run continues a partly fetched file.",
      { submit: "Stop the run" }),
    jobAcknowledge: action("Acknowledge", "The status no longer reports the job's lost files. First ask the partner "
      + "to provide them again."),
    jobSkipExisting: action("Skip existing files", "The job neither takes nor removes the files that are on the server "
      + "now, until they change."),
    jobForget: action("Forget", "Deletes the job's records of this file. If it is still on the server, the next run "
      + "fetches it as a new upload, which triggers rules again."),
  },
  pullJobs: {
    all: "Jobs", runs: "Runs", files: "Remote files", failures: "Files that failed in the last run",
    none: ["No jobs", "Add a connection to a partner's server, and then a job that fetches files from it."],
    noRuns: ["No runs yet", "Check the job with a dry run, or run it now."],
    noFiles: ["No files yet", "Each file that the job takes, or fails to take, appears here."],
    removed: "taken, removed there",
    onRequest: "only on request", bySchedule: "schedule", connections: "Show connections",
    source: (job) => `${job.from || "."}${job.recursive ? ", with subdirectories" : ""}`,
    target: ({ to, location }) => (location ? `${to} (${location})` : to),
    afterwards: ({ after, move_to }) => ({ keep: "kept", delete: "deleted", move: `moved to ${move_to}` }[after]),
    readiness: ({ marker, stable_for_s }) => (marker ? `when ${marker} exists`
      : stable_for_s ? `when it has not changed for ${number(stable_for_s)} s` : "at once"),
    total: ({ files, bytes }) => `${counted(files, "file")}, ${size(bytes)}`,
    result: ({ text, repeats }) => `${text}${repeats ? ` (${number(repeats + 1)} runs)` : ""}`,
    running: ({ id, member, text }) => `Run ${id} on ${member}: ${text}`,
    broken: (name, line) => `Job ${name} cannot run: ${line}.`,
    failed: ({ failed_runs: count, last_run }) =>
      `${count > 1 ? `The last ${number(count)} runs` : "The last run"} failed: ${last_run.error}`,
    lost: (count) => `${counted(count, "file")} left the partner's server without being stored.`,
    skipped: (count) => `The job skips ${counted(count, "file")}.`,
    warning,
    showLost: "Show lost files",
    otherFailures: (count) => `${counted(count, "other file")} failed too.`,
    newFiles: (count) => `The job has taken ${counted(count, "more file")} since this list was loaded.`,
    storedAs: (path) => `stored as ${path}`,
    nextTry: (moment) => `no scheduled retry before ${time(moment)}`,
    saved: ({ next_run, enabled, schedule, warnings }) => ({ outcome: [
      next_run ? `Its next run is at ${time(next_run)}.` : !enabled ? "It is disabled."
        : schedule ? "It does not run while the cluster is paused." : "It runs only on request.",
      ...warnings.map(warning)].join(" ") }),
    plan: ({ files, counts, warnings }) => {
      const others = Object.keys(PLANNED).filter((key) => counts[key])
        .map((key) => `${number(counts[key])} ${PLANNED[key]}`);
      const unlisted = Object.values(counts).reduce((sum, count) => sum + count) - files.length;
      const line = (file) => `${file.action.padEnd(8)}${file.path}${file.size === null ? "" : ` (${size(file.size)})`}`
        + `${file.action === "take" ? ` to ${file.target}` : ""}${file.reason && `: ${file.reason}`}`;
      return {
        outcome: [sentence([`would take ${counted(counts.take, "file")}`, ...others].join(", ")),
          ...warnings.map(warning)].join(" "),
        remote_files: [...files.map(line), ...(unlisted ? [`${number(unlisted)} more are not shown.`] : [])],
      };
    },
  },
};
