"""Which answers make a member stop. tests/e2e/failures/test_old_site_returns.py has the real connections."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from raftmft.cluster.hello import PeerUnreachable
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.recovery_file import read_recoveries
from raftmft.server import recovery_guard
from raftmft.wire.peer import RecoveryNote, Welcome

RECOVERED = RecoveryNote("b", ("new",))
HEARSAY = RecoveryNote("b", is_stopped=True)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Member a of the members a, b and c. `answers` has those of the reachable ones."""
    site = SimpleNamespace(answers={}, linked=set(), state="listed", is_genuine=True, restart=Mock())
    site.data_dir = DataDir(tmp_path)
    site.data_dir.keys.mkdir()

    async def inquire(me, address, cluster_id, note):
        if address[0] not in site.answers:
            raise PeerUnreachable
        return b"", Welcome(1, address[0], recovery=site.answers[address[0]])

    monkeypatch.setattr(recovery_guard, "inquire", inquire)
    state = Mock()
    state.machine.certificates.list = lambda: [SimpleNamespace(member="b", state=site.state)]
    roster = Mock(peer_addresses=lambda: {m: (m, 1) for m in "abc"}, rows=tuple, recognizes=lambda *_: site.is_genuine)
    links = Mock(connected=lambda: site.linked)
    site.guard = recovery_guard.RecoveryGuard(
        Mock(member="a", cluster_id="old"),
        site.data_dir,
        state,
        roster,
        links,
        Mock(),
        site.restart,
    )
    return site


@pytest.mark.parametrize(
    ("situation", "stops"),
    [
        ({"answers": {"b": RECOVERED}, "linked": {"c"}}, True),
        ({"answers": {"c": HEARSAY}}, True),
        ({"answers": {"b": RECOVERED}, "is_genuine": False}, False),
        ({"answers": {"b": RECOVERED, "c": RecoveryNote(objects=True)}, "linked": {"c"}}, False),
        ({"answers": {"b": RecoveryNote("", ("new",))}}, False),
        ({"answers": {"c": HEARSAY}, "linked": {"b"}}, False),
        ({"answers": {"c": HEARSAY}, "state": "revoked"}, False),
        ({"answers": {"c": RecoveryNote("a", is_stopped=True)}}, False),
        ({"answers": {"b": None}}, False),
    ],
)
async def test_a_member_stops_only_for_an_undisputed_survivor(site, situation, stops):
    vars(site).update(situation)
    await site.guard._check_own_cluster()
    assert site.restart.called == bool(read_recoveries(site.data_dir).given_up_by) == stops
    assert site.guard.may_serve.is_set() != stops


async def test_refuted_hearsay_is_not_believed_when_the_alleged_survivor_restarts(site):
    site.answers = {"c": HEARSAY}
    for site.linked in ({"b"}, set()):
        await site.guard._check_own_cluster()
    assert not site.guard.is_given_up


async def test_a_member_that_cannot_record_its_stop_does_not_restart(site, monkeypatch):
    site.answers = {"b": RECOVERED}
    site.data_dir.keys.rmdir()
    with trio.CancelScope() as scope:
        monkeypatch.setattr(recovery_guard, "note_error", lambda _: scope.cancel())
        await site.guard._check_own_cluster()
    assert site.guard.is_given_up and not site.restart.called
