"""Random short sequences of whole steps, to both servers: the same answers, and the same homes afterwards.

A step leaves nothing open, since what is open is where the two differ on purpose (the table of
docs/reference/uploads.md on what sessions see, compared with a model in tests/files/model).
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.openssh import requests as a
from tests.support.openssh.comparing import compare, run
from tests.support.openssh.requests import APPEND, CREAT, EXCL, PUT, READ, TRUNC, WRITE, Ask, by_handle, by_path
from tests.support.openssh.server_pair import Pair

pytestmark = pytest.mark.slow

EXAMPLES = tiers.scaled(25, 60)
MAX_STEPS = 12
PATHS = st.sampled_from(
    (
        "file",
        "other",
        "dir",
        "full",
        "full/inner",
        "dir/new",
        "new",
        "tofile",
        "todir",
        "todir/inner",
        "todir/new",
        "dangling",
        "new/new",
        "dir/../file",
        "todir/../other",
        "dir/",
        "new/",
        "/",
    )
)
FLAGS = st.sampled_from(
    (
        PUT,
        WRITE,
        READ | WRITE,
        WRITE | CREAT,
        WRITE | CREAT | EXCL,
        WRITE | APPEND,
        WRITE | APPEND | CREAT,
        READ | WRITE | TRUNC,
        READ | CREAT,
    )
)
SIZES = st.sampled_from((0, 1, 5, 11, 70_000, (1 << 20) - 1, 1 << 20, (1 << 20) + 3))
TARGETS = st.sampled_from(("file", "dir", "../file", "/full", "/full/inner", "new", "..", "todir", "dir/../other"))


@st.composite
def edits(draw: Any) -> list[Ask]:
    """A file is opened, changed, read and closed."""
    path = draw(PATHS)
    flags = draw(FLAGS)
    steps = [a.open_(path, flags)]
    if flags & APPEND and flags & CREAT:
        # A new file is a partial upload, which honors offsets despite APPEND. The servers agree only at its end.
        return [*steps, a.write("f", 0, b"written"), by_handle(p.CLOSE, "f")]
    for _ in range(draw(st.integers(0, 3))):
        offset = draw(SIZES)
        steps.append(
            draw(
                st.sampled_from(
                    (
                        a.write("f", offset, b"written"),
                        a.fsetstat("f", size=offset),
                        a.read("f", offset, 9),
                        a.fsetstat("f", mode=0o640),
                        by_handle(p.FSTAT, "f"),
                    )
                )
            )
        )
    return [*steps, by_handle(p.CLOSE, "f")]


def _looks(path: str) -> list[Ask]:
    return [by_path(p.STAT, path), by_path(p.LSTAT, path), by_path(p.REALPATH, path), by_path(p.READLINK, path)]


STEPS = st.one_of(
    edits(),
    edits(),
    PATHS.map(_looks),
    st.builds(lambda kind, path: [by_path(kind, path)], st.sampled_from((p.REMOVE, p.RMDIR)), PATHS),
    st.builds(lambda path, mode: [a.mkdir(path, mode=mode)], PATHS, st.sampled_from((0o700, 0o755))),
    st.builds(lambda one, two, replace: [a.rename(one, two, replace=replace)], PATHS, PATHS, st.booleans()),
    st.builds(lambda one, two: [a.hardlink(one, two)], PATHS, PATHS),
    st.builds(lambda target, path: [a.symlink(target, path)], TARGETS, PATHS),
    st.builds(lambda path, size: [a.setstat(path, size=size)], PATHS, SIZES),
    st.builds(lambda path, mtime: [a.setstat(path, atime=1, mtime=mtime)], PATHS, st.integers(0, 99)),
)


def test_random_request_sequences_behave_as_in_openssh(tmp_path: Path) -> None:
    count = 0

    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        derandomize=True,
        database=None,
        phases=(Phase.generate, Phase.shrink),
        suppress_health_check=list(HealthCheck),
    )
    @given(st.lists(STEPS, min_size=1, max_size=MAX_STEPS))
    def check(steps: list[list[Ask]]) -> None:
        nonlocal count
        count += 1
        folder = tmp_path / str(count)
        folder.mkdir()

        async def work(pair: Pair) -> list[str]:
            await pair.renew()
            return await compare(pair, [ask for step in steps for ask in step])

        assert not (found := run(folder, work)), "\n".join(found)

    check()
