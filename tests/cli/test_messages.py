"""Messages use the right singular and plural, and explain how to start a new member."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftmft.cli.common.output import how_to_run
from raftmft.text.display import counted


def test_counted_nouns_are_singular_only_for_one() -> None:
    assert [counted(n, "member") for n in (0, 1, 2)] == ["0 members", "1 member", "2 members"]
    assert [counted(n, "copy", "copies") for n in (1, 3)] == ["1 copy", "3 copies"]


@pytest.mark.parametrize(
    ("me", "owner", "wanted"),
    [
        (1000, 1000, ["raftmft node --data-dir"]),
        (0, 0, ["raftmft node --data-dir", "raftmft systemd install"]),
        (0, 999, ["systemctl enable --now raftmft"]),
    ],
)
def test_creating_a_member_prints_how_to_run_it(
    me: int, owner: int, wanted: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: me)
    real = Path.stat
    monkeypatch.setattr(Path, "stat", lambda path, **more: os.stat_result([*real(path)[:4], owner, *real(path)[5:]]))
    lines = how_to_run(tmp_path).splitlines()
    assert len(lines) == len(wanted) and all(text in line for text, line in zip(wanted, lines, strict=True))
