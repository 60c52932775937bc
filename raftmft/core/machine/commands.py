"""Commands that belong to no other domain: the read barrier and cluster options."""

from __future__ import annotations

from raftmft.core.command import FIRST, Command, command


@command(1, FIRST)
class NoOp(Command):
    """Changes nothing; may be proposed without an id. Serves as the read barrier and for benchmarks. Value: {}."""

    payload: bytes = b""


@command(60, FIRST)
class ConfigSet(Command):
    """Sets a cluster-wide option (options.py); "" gives it its default back. Value: {"value": str}, as it is now."""

    key: str
    value: str
    actor: str = ""
