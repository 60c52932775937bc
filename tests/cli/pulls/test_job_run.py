"""How `raftmft job run` follows a run, and what it reports."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftmft.cli.common.client import Client, Conflict, NotFound
from raftmft.cli.pulls import job_runs
from raftmft.errors import NodeUnreachable, NoQuorum, RaftmftError

RUNNING = {
    "id": 7,
    "state": "running",
    "text": "listing",
    "member": "n2",
    "ended": None,
    "error": "",
    "failed": 0,
    "failures": [],
    "lost": 0,
    "warnings": [],
}
DONE = RUNNING | {"state": "done", "text": "took 1 file (2 B)", "ended": "2027-03-01T06:00:00.000Z"}


@pytest.fixture
def job_run(monkeypatch):
    """Runs the command against a node that gives these answers in order, and expects it to ask for all of them."""

    def run(*answers):
        remaining = list(answers)

        def call(*_, **__):
            if isinstance(answer := remaining.pop(0), Exception):
                raise answer
            return answer

        monkeypatch.setattr(Client, "call", call)
        slept = []
        monkeypatch.setattr(job_runs, "time", SimpleNamespace(sleep=slept.append, monotonic=lambda: sum(slept)))
        result = CliRunner().invoke(
            job_runs.run_job, ["in", "--admin", "http://127.0.0.1:1"], env={"RAFTMFT_DATA_DIR": None}
        )
        assert not remaining
        return result

    return run


def test_job_run_follows_a_run_through_an_election_and_a_node_restart(job_run):
    result = job_run(RUNNING, NoQuorum("no leader"), NodeUnreachable("refused"), RUNNING, DONE)
    assert (result.exit_code, result.stdout) == (0, "job in took 1 file (2 B)\n")


def test_job_run_gives_up_on_an_unreachable_node_and_says_that_the_run_continues(job_run):
    polls = 2 + int(1000 * job_runs.PATIENCE_S) // job_runs.POLL_MS
    error = job_run(RUNNING, *[NodeUnreachable("refused")] * polls).exception
    assert isinstance(error, NodeUnreachable) and "run 7 continues" in str(error)


def test_job_run_waits_for_a_run_in_progress_and_then_starts_its_own(job_run):
    result = job_run(Conflict("already running"), {"running": RUNNING | {"id": 6}}, NotFound("no run 6"), RUNNING, DONE)
    assert result.exit_code == 0 and "waiting for run 6" in result.stderr


@pytest.mark.parametrize(
    "end, line",
    [
        ({"state": "failed", "error": "no route", "text": "no route"}, "run 7 failed: no route"),
        ({"state": "cancelled", "error": "disabled", "text": "disabled"}, "run 7 was cancelled: disabled"),
        ({"state": "incomplete", "failed": 2, "failures": [{"path": "a\x1b[2J", "reason": "quota"}]}, "2 files failed"),
    ],
)
def test_job_run_reports_each_kind_of_failure_as_an_error(job_run, end, line):
    result = job_run(RUNNING, DONE | end)
    assert isinstance(result.exception, RaftmftError) and str(result.exception).startswith(line)
    assert "\x1b" not in result.output
