"""Passwords that users choose have a minimum length in new clusters. Upgraded clusters get a warning instead."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT, RELEASE_0_4
from raftmft.core.options import CHOSEN_LENGTH_KEY, KINDS_KEY, LENGTH_KEY
from raftmft.features.accounts.short_passwords import attention
from raftmft.node.api.operations import V1
from raftmft.node.auth.new_passwords import chosen_password_problem, min_chosen_length, password_requirements
from raftmft.wire.worker import password_links as m
from raftmft.wire.worker.accounts import SignInByPassword
from tests.support.accounts.password_links import Site
from tests.support.node.api_world import MEMBERS
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

ADDRESS = "192.0.2.7:1"


def upgraded(cluster: Cluster) -> Cluster:
    for member in MEMBERS:
        cluster.ok(c.MemberBoot(member.id, b"upgraded", "2", CURRENT.newest))
    cluster.ok(c.FeatureRaise(CURRENT.newest))
    return cluster


def minimum_and_warning(cluster: Cluster) -> tuple[int, bool]:
    return min_chosen_length(cluster.machine.options), any(attention(cluster.machine))


@pytest.mark.parametrize("character", ["a", "\u00fc", "u\u0308", "\u0958", "\U0001f511"])
async def test_a_link_needs_twelve_characters_and_survives_a_refusal(tmp_path: Path, character: str) -> None:
    site = Site(tmp_path)
    await site.invite("newcomer")
    token = site.mailed_token()
    assert (await site.ask(m.ShowPasswordLink(token, ADDRESS))).min_length == 12
    assert await site.ask(m.RedeemPasswordLink(token, ADDRESS, character * 11, "")) == "invalid"
    assert await site.ask(m.RedeemPasswordLink(token, ADDRESS, character * 12, "")) == m.PasswordChosen("", {})


async def test_a_short_password_signs_in_but_cannot_be_chosen_in_a_required_change(tmp_path: Path) -> None:
    site = Site(tmp_path)
    assert (await site.ask(SignInByPassword("ann", ADDRESS, "old", "", None))).startswith("raftmft-")
    site.change("set", "user", "ann", must_change_password=True)
    assert await site.ask(SignInByPassword("ann", ADDRESS, "old", "", "x" * 11)) == "must_change_password"
    assert (await site.ask(SignInByPassword("ann", ADDRESS, "old", "", "planning ahead"))).startswith("raftmft-")


async def test_only_the_general_policy_restricts_administrators(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    options = cluster.machine.options
    await cluster.do("POST", "/users", name="ann", password="1")
    cluster.ok(c.ConfigSet(LENGTH_KEY, "16"))
    cluster.ok(c.ConfigSet(KINDS_KEY, "2"))
    assert "16" in (await cluster.api.refused("POST", f"{V1}/users", {"name": "bob", "password": "1"}))[1]
    assert all("at least 16" in chosen_password_problem(options, "ann", "x" * length) for length in (1, 15))
    assert password_requirements(options, "ann") == (
        "Use at least 16 characters. Use at least 2 of these: lowercase letters, uppercase letters, digits, other "
        "characters. Do not include your user name."
    )


async def test_an_upgraded_cluster_warns_until_an_administrator_decides(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, RELEASE_0_4)
    (entry,) = attention(upgraded(cluster).machine)
    assert entry.command == f"raftmft config set {CHOSEN_LENGTH_KEY} 12"
    for key, value, expected in (
        (CHOSEN_LENGTH_KEY, "12", (12, False)),
        (CHOSEN_LENGTH_KEY, "1", (1, False)),
        (CHOSEN_LENGTH_KEY, "", (1, True)),
        (LENGTH_KEY, "11", (11, True)),
        (LENGTH_KEY, "12", (12, False)),
    ):
        cluster.ok(c.ConfigSet(key, value))
        assert minimum_and_warning(cluster) == expected


async def test_an_export_of_an_upgraded_cluster_keeps_the_minimum_of_a_new_one(tmp_path: Path) -> None:
    old = Cluster(tmp_path / "old", RELEASE_0_4)
    new = Cluster(tmp_path / "new")
    old.ok(c.ConfigSet(LENGTH_KEY, "1"))
    exported_by_0_4 = f"options: {{{LENGTH_KEY}: 1}}"
    for exported in (exported_by_0_4, await upgraded(old).export()):
        new.ok(c.ConfigSet(CHOSEN_LENGTH_KEY, "20"))
        assert not (await new.apply_file(exported, prune=True))["losses"]
        assert minimum_and_warning(new) == (12, False)
    assert f"{CHOSEN_LENGTH_KEY}=1" in str(await old.api.get(f"{V1}/export/left-out"))


async def test_pruning_the_minimum_of_an_upgraded_cluster_is_reported_as_a_loss(tmp_path: Path) -> None:
    cluster = upgraded(Cluster(tmp_path, RELEASE_0_4))
    cluster.ok(c.ConfigSet(CHOSEN_LENGTH_KEY, "12"))
    (loss,) = (await cluster.apply_file("options: {}", prune=True, dry_run=True))["losses"]
    assert "passwords of only 1 character;" in loss
    assert not (await cluster.apply_file(f"options: {{{LENGTH_KEY}: 12}}", prune=True))["losses"]
