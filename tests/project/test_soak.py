"""./scripts/soak: rounds with seeds of their own until the time is over; the first that fails ends it."""

from __future__ import annotations

from hashlib import sha256
from itertools import islice

import pytest

from tests.soaks import __main__ as soak
from tests.soaks.deploy import lab, registry
from tests.soaks.deploy.clients import Clients
from tests.soaks.deploy.commands import Unavailable


def test_each_round_uses_new_seeds() -> None:
    _, rounds = soak.KINDS["sim"]
    assert [words[2] for words in islice(rounds(), 3)] == ["0", "20", "40"]


@pytest.mark.parametrize(
    ("module", "code", "told"), [("this", 0, "all well"), ("tests.missing", 1, "failed in round 1")]
)
def test_a_round_that_fails_ends_the_soak(module, code, told, monkeypatch, capfd) -> None:
    monkeypatch.setitem(soak.KINDS, "sim", ("", lambda: iter([[module]])))
    monkeypatch.setattr("sys.argv", ["soak", "sim", "--minutes", "0"])
    assert soak.main() == code
    assert told in capfd.readouterr().out


def test_deployment_scenarios_are_selected_by_name_or_platform_and_keep_their_order() -> None:
    names = [one.name for one in registry.select(["kubernetes.hang", "compose", "kubernetes.kill"])]
    assert names[-2:] == ["kubernetes.kill", "kubernetes.hang"]
    assert names[:-2] == [one.name for one in registry.select() if one.platform == "compose"]
    with pytest.raises(Unavailable, match="no scenario or platform 'compose.kil'"):
        registry.select(["compose.kil"])


def test_containers_are_not_started_outside_a_lab(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("LAB", str(tmp_path))
    monkeypatch.setattr("socket.gethostname", lambda: "workstation")
    with pytest.raises(Unavailable, match="not a lab"):
        lab.directory()


def test_the_comparison_names_every_acknowledged_file_that_is_missing_or_differs(tmp_path) -> None:
    sftp = "while read get name target; do [ $name = lost ] || printf $name > $target/$name; done"
    clients = Clients(tmp_path, lambda: [("127.0.0.1", 22)], prefix=["sh", "-c", sftp])
    clients.acknowledged["same"] = sha256(b"same").hexdigest()
    assert clients.compare() == 1
    clients.acknowledged |= {"lost": sha256(b"lost").hexdigest(), "changed": sha256(b"other").hexdigest()}
    with pytest.raises(AssertionError, match=r"2 of 3 .*: lost \(missing\), changed \(differs\)"):
        clients.compare()
