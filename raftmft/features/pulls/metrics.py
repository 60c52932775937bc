"""The metrics of pull jobs."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.features.pulls.health import JobSummary

JOB_GAUGES = {
    "pull_job_last_success_timestamp_seconds": "End of the job's last successful run, in Unix time, or 0 without one",
    "pull_job_last_file_timestamp_seconds": "When the job last took a file, in Unix time, or 0 if it has taken none",
    "pull_job_enabled": "1 if the job is enabled, otherwise 0",
    "pull_job_running": "1 while a run of the job is in progress, otherwise 0",
    "pull_job_failing": "1 if the job is enabled and keeps failing or is broken; see raftmft job list",
    "pull_job_failed_files": "Remote files that the enabled job could not take, delete or move in its last full run",
    "pull_job_lost_files": "Remote files that left the server without being stored, and are not acknowledged",
}
JOB_COUNTERS = {
    "pull_job_failures": "Runs that have failed since the job was added",
    "pull_job_files": "Files that the job has taken since it was added",
    "pull_job_bytes": "Bytes of the files that the job has taken since it was added",
}


def measure_jobs(jobs: dict[str, JobSummary]) -> Iterator[tuple[str, dict[str, float]]]:
    """Yields the name of each pull job, with the values of its metrics."""
    for name, job in jobs.items():
        yield (
            name,
            {
                "pull_job_last_success_timestamp_seconds": job.succeeded_ms / 1000,
                "pull_job_last_file_timestamp_seconds": job.taken_ms / 1000,
                "pull_job_enabled": job.is_enabled,
                "pull_job_running": job.is_running,
                "pull_job_failing": bool(job.problem or job.error),
                "pull_job_failed_files": job.failed_files,
                "pull_job_lost_files": job.lost_files,
                "pull_job_failures": job.failures,
                "pull_job_files": job.taken_files,
                "pull_job_bytes": job.taken_bytes,
            },
        )
