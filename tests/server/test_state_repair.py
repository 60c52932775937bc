"""A state that has differed from the majority's is never used again, and its repairs are bounded."""

import shutil
from types import SimpleNamespace

import pytest

from raftmft.errors import PromisesLost, RaftmftError
from raftmft.node.host.clock import now_ms
from raftmft.node.host.datadir import DataDir
from raftmft.node.members.divergence import Diverged
from raftmft.server.state_repair import (
    MAX_REPAIRS,
    PERIOD_MS,
    Incident,
    record_incident,
    refuse_diverged_state,
    restarting_if_diverged,
)

pytestmark = pytest.mark.slow


@pytest.fixture
def data_dir(tmp_path):
    made = DataDir(tmp_path)
    made.read_seed = lambda: SimpleNamespace(cluster_id="cluster", me="me")
    made.state.parent.mkdir()
    for name in ("state.db", "state.db-wal"):
        made.state.with_name(name).write_text(name)
    return made


def diverge(data_dir, cluster="cluster", member="me", age_ms=0):
    record_incident(data_dir, Incident(cluster, member, now_ms() - age_ms, "the rows differ"))


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_every_start_after_a_divergence_requires_a_rejoin_and_keeps_the_diverged_state(data_dir, was_interrupted):
    diverge(data_dir)
    data_dir.diverged.mkdir()
    (data_dir.diverged / "state.db").write_text("older")
    if was_interrupted:
        data_dir.state.rename(data_dir.diverged / "state.db")
    for _ in range(MAX_REPAIRS + 1):
        with pytest.raises(PromisesLost, match="the rows differ"):
            refuse_diverged_state(data_dir)
    assert sorted(path.read_text() for path in data_dir.diverged.iterdir()) == ["state.db", "state.db-wal"]


@pytest.mark.parametrize("identity", [{"cluster": "earlier"}, {"member": "earlier"}])
def test_a_rejoined_or_recovered_member_starts(data_dir, identity):
    diverge(data_dir, **identity)
    refuse_diverged_state(data_dir)
    assert data_dir.state.exists()


@pytest.mark.parametrize(
    ("earlier", "age_ms", "is_repaired"),
    [
        (MAX_REPAIRS - 1, 0, True),
        (MAX_REPAIRS, 0, False),
        (MAX_REPAIRS, PERIOD_MS, True),
        (MAX_REPAIRS, -2 * PERIOD_MS, True),
    ],
)
def test_repairs_are_limited_per_day(data_dir, earlier, age_ms, is_repaired):
    for number in range(earlier):
        diverge(data_dir, member=str(number), age_ms=age_ms)
    diverge(data_dir)
    with pytest.raises(RaftmftError) as raised:
        refuse_diverged_state(data_dir)
    assert isinstance(raised.value, PromisesLost) == is_repaired


def test_a_lack_of_space_does_not_prevent_the_repair(data_dir, monkeypatch, caplog):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1))
    diverge(data_dir)
    with pytest.raises(PromisesLost):
        refuse_diverged_state(data_dir)
    assert "cannot be kept" in caplog.text


def test_a_damaged_record_is_reported(data_dir, caplog):
    data_dir.divergence_record.write_text("{")
    refuse_diverged_state(data_dir)
    assert "is damaged" in caplog.text


def test_the_state_is_kept_if_healing_is_off(data_dir):
    node = SimpleNamespace(settings=SimpleNamespace(heal=False), data_dir=data_dir)
    with pytest.RaisesGroup(Diverged), restarting_if_diverged(node):
        raise Diverged("the rows differ")
    refuse_diverged_state(data_dir)
    assert data_dir.state.exists()
