"""Neither the duration nor the message of a refused login reveals whether the user exists."""

from __future__ import annotations

import asyncio
from typing import Any

import asyncssh
import pytest

from raftmft.protocols.ssh.server import MAX_PASSWORDS
from tests.support import tiers
from tests.support.clients.failed_logins import Guesser
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster

MAX_RATIO = 1.6
"""Without the work that is done for nobody's sake, a password is refused ten times faster."""
ROUNDS = {"password": 1, "key": tiers.scaled(2, 15)}
MEASURED = 12
"""At most so often, until all that was measured is enough: other work slows now one user's, now another's."""
USERS = {"ann": "known", "nobody-at-all": "unknown", "dis": "disabled", "keyless": "without either"}


@pytest.fixture(scope="module")
def users(module_clusters: Clusters) -> Cluster:
    """A node with a user of each kind."""
    lone = module_clusters(1)
    files = [lone.folder.parent / f"{number}.pub" for number in range(20)]
    for file in files:
        asyncssh.generate_private_key("ecdsa-sha2-nistp256").write_public_key(str(file))
    keys = [word for file in files for word in ("--key", str(file))]
    for name, words in (("ann", ["--password-stdin", *keys]), ("dis", ["--password-stdin", *keys]), ("keyless", [])):
        lone.run("user", "add", name, *words, input=b"a good password\n" if words else None)
    lone.run("user", "disable", "dis")
    lone.run("config", "set", "login.rate_per_address", "10000")
    lone.settle()
    return lone


async def guess(cluster: Cluster, user: str, keys: list[Any]) -> Guesser:
    host, port = cluster.node("n1")["sftp"].rsplit(":", 1)
    made: list[Guesser] = []

    def make() -> Guesser:
        made.append(Guesser(keys))
        return made[0]

    with pytest.raises(asyncssh.Error):
        await asyncssh.connect(
            host,
            int(port),
            username=user,
            known_hosts=None,
            config=None,
            agent_path=None,
            client_factory=make,
            preferred_auth="publickey" if keys else "password",
        )
    return made[0]


@pytest.mark.timed
@pytest.mark.parametrize("by", ["password", "key"])
def test_refusals_have_the_same_replies_and_timing_for_all_kinds_of_user(users: Cluster, by: str) -> None:
    """Of keys only the first one offered on a connection counts: the user's own are looked up for it."""
    keys = [asyncssh.generate_private_key("ssh-ed25519") for _ in range(2)] if by == "key" else []

    took: dict[str, list[float]] = {user: [] for user in USERS}

    async def measure() -> None:
        for _ in range(ROUNDS[by]):
            told = {}
            for user in USERS:  # in turns, so that what slows the machine slows all
                guesser = await guess(users, user, keys)
                took[user] += guesser.took
                told[user] = [str(each).replace(user, "USER") for each in guesser.told]
            assert all(each == told["ann"] for each in told.values()), told
            assert len(told["ann"]) == (3 if keys else MAX_PASSWORDS + 1), told

    for _ in range(MEASURED):
        asyncio.run(measure())
        # The least is what it takes when nothing else has the processor: other work only ever adds.
        least = {kind: min(took[user]) for user, kind in USERS.items()}
        if not tiers.IS_TIMED or max(least.values()) < MAX_RATIO * min(least.values()):
            return
    raise AssertionError({kind: f"{value * 1000:.2f} ms" for kind, value in least.items()})
