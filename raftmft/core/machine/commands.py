"""Commands that belong to no other domain: the read barrier and cluster options."""

from __future__ import annotations

from raftmft.core.command import BASELINE, Command, Frees, command


@command(1, BASELINE, Frees.NEVER)
class NoOp(Command):
    """Changes nothing, and may be proposed without an id. Used as a read barrier and in benchmarks. Value: {}."""

    payload: bytes = b""


@command(60, BASELINE)
class ConfigSet(Command):
    """Sets a cluster option (core/options.py), or resets it if `value` is "". Value: {"value": the new value}."""

    key: str
    value: str
    actor: str = ""
