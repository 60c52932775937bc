"""Reports the automatic bans of addresses from which users have recently logged in."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator

from raftmft.core.identity.sessions import LINK_SOURCE
from raftmft.core.machine.state_machine import Machine
from raftmft.node.api.attention import CLIENTS_FAIL, MAX_NAMED, AttentionEntry, command_for, named, only
from raftmft.text.display import counted


def attention(machine: Machine, now_ms: int) -> Iterator[AttentionEntry]:
    """Yields an entry that describes the newest bans. Its command lifts the first of them."""
    if bans := machine.brute_force.known.banned(now_ms):
        texts = [_described(machine, network, until_ms - now_ms) for network, until_ms in bans[:MAX_NAMED]]
        if len(bans) > MAX_NAMED:
            texts.append(f"{counted(len(bans) - MAX_NAMED, 'more ban affects', 'more bans affect')} users.")
        yield AttentionEntry(
            "banned-users",
            len(bans),
            f"{' '.join(texts)} Correct the failing client, then lift the ban.",
            command_for("ban remove", bans[0][0]),
            only(dict(bans)),
            CLIENTS_FAIL,
        )


def _described(machine: Machine, network: str, left_ms: int) -> str:
    """Unknown names are not shown, because people type passwords into that field."""
    users = machine.brute_force.known.users(network)
    failed = machine.brute_force.known.failed(network)
    accounts = [name for name in failed if machine.users.get(name) is not None]
    links = [name.removeprefix(LINK_SOURCE) for name in failed if re.fullmatch(f"{LINK_SOURCE}[0-9]+", name)]
    causes = [named(noun, names) for noun, names in (("account", accounts), ("link", links)) if names]
    if len(accounts) + len(links) < len(failed):
        causes.append("unknown names or API keys")
    return (
        f"{network} is banned for {counted(math.ceil(left_ms / 60_000), 'more minute')} after failed logins for "
        f"{', and '.join(causes)}. This affects {named('user', users) if users else 'users'}, who recently logged "
        "in from there."
    )
