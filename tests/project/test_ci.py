"""CI keeps the checkout clean, and the GitHub workflow only calls the scripts."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.slow  # needs git

CHECKOUT = Path(__file__).parents[2]
JOBS = yaml.safe_load((CHECKOUT / ".github/workflows/tests.yml").read_text())["jobs"]


@pytest.fixture
def run(tmp_path):
    """Runs a shell command under .ci/unchanged in a small checkout, after the command `before`."""
    if not shutil.which("git"):
        pytest.skip("git is missing: apt-get install git")
    shutil.copy(CHECKOUT / ".gitignore", tmp_path)
    env = {"PATH": os.environ["PATH"]}  # in a git hook, variables name the real repository

    def run(command, before="true"):
        subprocess.run(
            f"git init -q && mkdir docs && echo a > docs/a && git add . && {before}",
            shell=True,
            cwd=tmp_path,
            env=env,
            check=True,
        )
        return subprocess.run(
            [CHECKOUT / ".ci/unchanged", "sh", "-c", command], cwd=tmp_path, env=env, capture_output=True, text=True
        )

    return run


@pytest.mark.parametrize(
    ("before", "name"),
    [
        ("touch :memory:.index && git add .", ":memory:.index"),
        ("touch 'setup.cfg 2'", "setup.cfg 2"),
        ("mkdir .out && touch .out/a", ".out"),
    ],
)
def test_an_unknown_top_level_entry_fails_the_run(run, before, name):
    done = run("echo ran", before)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"top of the checkout: {name};" in done.stderr


@pytest.mark.parametrize(
    ("command", "path"),
    [
        ("touch :memory:.index", "./:memory:.index"),
        ("echo b > docs/a", "./docs/a"),
        ("rm docs/a", "./docs/a"),
        ("chmod +x docs/a", "./docs/a"),
        ("mkdir docs/build", "./docs/build"),
        ("touch drill-1", "./drill-1"),
    ],
)
def test_a_command_that_changes_the_checkout_fails(run, command, path):
    done = run(command)
    assert done.returncode == 1 and path in done.stderr


@pytest.mark.parametrize("status", [0, 3])
def test_caches_and_earlier_changes_do_not_affect_the_exit_status(run, status):
    done = run(f"mkdir .venv docs/__pycache__ && touch .venv/a && exit {status}", "echo b > docs/a && touch .env")
    assert (done.returncode, done.stderr) == (status, "")


def test_the_workflow_only_calls_scripts():
    for command in (step["run"] for job in JOBS.values() for step in job["steps"] if "uses" not in step):
        script = re.fullmatch(r"(?:\.ci/unchanged )?(\./scripts/\w+)[\w -]*", command)
        assert script and os.access(CHECKOUT / script[1], os.X_OK), command


def test_the_workflow_runs_the_quick_tier_with_the_projects_python():
    assert {"python-version-file": ".python-version"} in [step.get("with") for step in JOBS["quick"]["steps"]]
    assert JOBS["quick"]["steps"][-1]["run"].endswith("./scripts/test")
