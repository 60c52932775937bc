"""The key of the cluster's RSA certificate: when it is generated, and when it stays or changes."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
import trio

from raftmft.cluster.certificates import make_authority
from raftmft.cluster.https_certificates import PERIOD, Template, https_authority, period_start
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.members.rsa_keys import MAX_KEYS, sealed_rsa_key
from raftmft.errors import OutcomeUnknown, RaftmftError
from raftmft.node.host.tls_files import alternative_names
from raftmft.node.keys.vault import Vault
from raftmft.node.listener.rsa_certificate import RsaCertificates
from tests.support.node.api_world import MEMBERS, World

pytestmark = pytest.mark.slow


class Site(World):
    has_quorum = True

    def __init__(self, folder):
        super().__init__(folder)
        self.source = SimpleNamespace(
            current=None,
            template=Template(
                https_authority(make_authority("files")),
                alternative_names(["a.example"]),
                period_start(datetime.fromtimestamp(self.now_ms / 1000, UTC)),
            ),
        )

    def rise(self, level=CURRENT.newest):
        for member in self.machine.members.list():
            self.ok(c.MemberBoot(member.id, bytes([level]), "1", level))
        self.ok(c.FeatureRaise(level))

    def member(self):
        return RsaCertificates(
            "id-n1",
            self.state,
            self,
            Vault(self.state, self, lambda: bytes(32)),
            lambda: self.has_quorum,
            lambda: self.source,
        )

    async def served(self, periods=0, **changes):
        """What a member that has just started serves after these changes."""
        template = self.source.template
        self.source.template = replace(template, begin=template.begin + periods * PERIOD, **changes)
        return await self.member().chain_and_key()


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    yield site
    site.machine.close()


def key_of(served):
    return served[served.index(b"-----BEGIN PRIVATE") :]


async def test_members_that_propose_at_the_same_time_serve_one_sealed_key(site):
    site.rise()
    served = set()

    async def serve():
        served.add(await site.served())

    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(serve)
    assert served == {await site.served()}
    assert b"PRIVATE" not in sealed_rsa_key(site.machine.settings, site.source.template.label)


async def test_the_key_changes_only_with_the_period_and_the_ca(site):
    site.rise()
    first = await site.served()
    assert key_of(await site.served(periods=1)) != key_of(first)
    assert await site.served(periods=-1) == first, "a member whose clock is behind"
    renamed = await site.served(names=alternative_names(["b.example"]))
    assert renamed != first and key_of(renamed) == key_of(first)
    assert key_of(await site.served(authority=https_authority(make_authority("files")))) != key_of(first)


async def test_the_previous_certificate_is_served_until_a_key_can_be_stored(site, autojump_clock):
    site.rise()
    site.has_quorum = False
    with pytest.raises(RaftmftError, match="no quorum"):
        await site.served()
    site.has_quorum = True
    first = await site.served()
    site.trouble = OutcomeUnknown("no answer")
    assert await site.served(periods=1) == first
    site.has_quorum = False
    site.trouble = None
    member = site.member()
    discards = []
    assert await member.chain_and_key() == first
    for has_quorum in (False, True):
        site.has_quorum = has_quorum
        with trio.move_on_after(60):
            await member.run(lambda: discards.append(site.has_quorum))
    assert discards == [True] and await member.chain_and_key() != first


@pytest.mark.parametrize(
    ("how", "has_vault", "is_kept"),
    [("recover", True, True), ("recover", False, False), ("restore", True, False), ("restore", False, False)],
)
async def test_only_a_recovery_with_the_vault_keeps_the_key(site, how, has_vault, is_kept):
    site.rise()
    first = await site.served()
    site.ok(
        c.Refound(
            how,
            MEMBERS[0],
            5,
            "new id",
            "",
            "key2",
            b"host",
            b"ca",
            sealed_vault=site.machine.settings.sealed_vault if has_vault else b"",
        )
    )
    assert (await site.served() == first) == is_kept


def test_the_first_key_of_a_label_wins_and_old_labels_are_dropped(site):
    site.rise()
    labels = [str(number) for number in range(MAX_KEYS + 1)]
    for label in labels:
        for key in (b"first", b"second"):
            site.ok(c.RsaKeyAdd("id-n1", label, key))
    assert [sealed_rsa_key(site.machine.settings, label) for label in labels] == [b"", *[b"first"] * MAX_KEYS]
    assert not site.apply(c.RsaKeyAdd("id-n1", "empty", b"")).ok
