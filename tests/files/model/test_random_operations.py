"""The table of docs/reference/uploads.md under random operations, with two users, three sessions and two nodes.

`./scripts/table --seeds 500` runs more of them, `--seed N` the one that failed; `--storm` has sessions at odds at once.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.partials import Partials
from raftmft.core.fs.publish import Publisher
from raftmft.core.fs.uploads import Uploads
from raftmft.files import closing
from raftmft.files import session as operations
from raftmft.files.write.buffers import Prefix
from raftmft.files.write.upload import Upload
from tests.support import tiers
from tests.support.session_model.concurrent_sessions import run_storm
from tests.support.session_model.seeds import run_seed

pytestmark = [pytest.mark.slow, pytest.mark.contract(2, "uploads")]

ROOT = Path(__file__).parents[3]
SEEDS = tiers.scaled(4, 12)
STEPS = 400
MAX_SEEDS = 40
SMALL_CHUNK_SEEDS = tiers.scaled(4, 40)
STORMS = tiers.scaled(1, 4)
STORM_STEPS = 40


@pytest.mark.parametrize("seed", range(SEEDS))
def test_every_reply_matches_the_model(seed: int) -> None:
    report = run_seed(seed, STEPS)
    assert not report.failure, "\n".join(
        [*report.trace[-40:], f"replay it: ./scripts/table --seed {seed} --steps {STEPS} --chunk 1048576"]
    )


def test_files_of_many_small_chunks_match_the_model() -> None:
    """Up to 70 chunks a file, where manifests get a second level."""
    command = [
        sys.executable,
        "-m",
        "tests.soaks.session_model",
        "--seeds",
        str(SMALL_CHUNK_SEEDS),
        "--steps",
        str(STEPS),
    ]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=500, env={**os.environ, "PYTHONHASHSEED": "0"}
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", range(STORMS))
def test_concurrent_sessions_see_no_torn_file(seed: int) -> None:
    report = run_storm(seed, STORM_STEPS)
    assert not report.failure, "\n".join([*report.trace[-40:], report.failure])


# --- the product broken on purpose: some seed must see it ---------------------------------------------------------
def publish_at_eof(patch: pytest.MonkeyPatch) -> None:
    async def let_go(session: Any, upload: Any) -> None:
        await closing.publish(None, session, upload)  # type: ignore[arg-type]

    patch.setattr(operations.closing, "let_go", let_go)


def partials_are_listed(patch: pytest.MonkeyPatch) -> None:
    listing = Namespace.rows

    def with_partials(self: Namespace, user: str, path: c.Path, after: bytes | None, limit: int) -> Any:
        entries = listing(self, user, path, after, limit)
        if not isinstance(entries, list):
            return entries
        rows = self._state.db.execute(
            "SELECT name, size, mode, touched_ms / 1000 FROM partials WHERE parent = ?", (self.find(user, path).inode,)
        )
        return entries + [(name, size, 0, 0, mode | 0o100000, when, when, 1) for name, size, mode, when in rows]

    patch.setattr(Namespace, "rows", with_partials)


def no_base_version_check(patch: pytest.MonkeyPatch) -> None:
    write_over = Publisher._write_over
    patch.setattr(
        Publisher,
        "_write_over",
        lambda self, command, version, who, upload, *rest: write_over(
            self, command, version, who, upload._replace(truncate=1), *rest
        ),
    )


def a_take_over_revokes_nobody(patch: pytest.MonkeyPatch) -> None:
    get = Partials.get
    patch.setattr(
        Partials,
        "get",
        lambda self, uid, parent, name: (
            get(self, uid, parent, name) and get(self, uid, parent, name)._replace(upload=0)
        ),
    )


def append_ignores_the_offset_of_a_partial(patch: pytest.MonkeyPatch) -> None:
    init = Upload.__init__

    def appending(self: Upload, *args: Any, **options: Any) -> None:
        init(self, *args, **options)
        self.appends = bool(options["is_append"])

    patch.setattr(Upload, "__init__", appending)


def what_lies_behind_a_gap_counts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Prefix, "add", lambda self, start, end: setattr(self, "end", max(self.end, end)))


def uploads_are_every_sessions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        Uploads,
        "of_session_at",
        lambda self, session, parent, name, file: [
            row[0]
            for row in self._state.db.execute(
                "SELECT id FROM uploads WHERE (file = 0 AND parent = ? AND name = ?) OR (file > 0 AND file = ?)",
                (parent, name, file),
            )
        ],
    )


BREAKS = [
    publish_at_eof,
    partials_are_listed,
    no_base_version_check,
    a_take_over_revokes_nobody,
    append_ignores_the_offset_of_a_partial,
    what_lies_behind_a_gap_counts,
    uploads_are_every_sessions,
]
FIRST_SEEDS = {partials_are_listed: 1, a_take_over_revokes_nobody: 7, what_lies_behind_a_gap_counts: 1}
"""Where the search starts, because earlier seeds miss these mutants."""


def rebase_forgets_where_bytes_were_appended(patch: pytest.MonkeyPatch) -> None:
    rebase = closing._rebase

    async def wrong(lookup: Any, upload: Upload) -> Upload:
        upload.appended_from = (upload.appended_from or 0) + 1
        return await rebase(lookup, upload)

    patch.setattr(closing, "_rebase", wrong)
    patch.setattr(
        "tests.support.session_model.concurrent_sessions.OPERATIONS", ("put", "append", "append", "append", "look")
    )  # they must meet


@pytest.mark.parametrize(
    "break_it", [publish_at_eof, pytest.param(rebase_forgets_where_bytes_were_appended, marks=pytest.mark.soak)]
)
def test_concurrent_sessions_detect_a_broken_rule(
    break_it: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    for seed in range(MAX_SEEDS):
        failure = run_storm(seed, STORM_STEPS).failure
        if failure:
            assert "torn" in failure, failure
            return
    raise AssertionError(f"{MAX_SEEDS} storms did not see it")


@pytest.mark.parametrize("break_it", [pytest.param(b, id=b.__name__) for b in BREAKS])
def test_the_model_detects_a_deliberate_defect(
    break_it: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    for seed in range(FIRST_SEEDS.get(break_it, 0), MAX_SEEDS):
        failure = run_seed(seed, STEPS).failure
        if failure:
            # An answer that is not the model's, or what the two nodes check of every manifest
            # (tests/support/session_model/world.py).
            assert failure.startswith(("Mismatch", "AssertionError: not whole")), failure
            assert "internal error" not in failure, "the mutant crashes instead of breaking its rule"
            return
    raise AssertionError(f"{MAX_SEEDS} seeds did not see it")
