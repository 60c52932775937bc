"""Subscribers of the replicated state get exactly the entries that they asked for."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core.commands import BanRemove, Command, Envelope, FeatureRaise, MemberBoot, Mkdir, NoOp
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire.commands import decode_outcome, encode_outcome
from tests.support.core.machine_world import MEMBERS, World


def test_a_subscriber_gets_the_entries_of_its_types_with_their_outcomes(tmp_path: Path) -> None:
    state = ReplicatedState(Machine(str(tmp_path / "s"), encode_outcome=encode_outcome, decode_outcome=decode_outcome))
    calls: list[tuple[str, list[int], list[int]]] = []

    def subscribe(name: str, kinds: list[type[Command]] | None) -> None:
        state.subscribe(
            lambda entries, outcomes: calls.append(
                (name, [entry.index for entry in entries], [outcome.index for outcome in outcomes])
            ),
            kinds,
        )

    def apply(*commands: Command) -> None:
        state.apply_batch([CommittedEntry(state.applied + at, 0, Envelope(one)) for at, one in enumerate(commands, 1)])

    subscribe("mkdir", [Mkdir])
    subscribe("all", None)
    subscribe("ban", [BanRemove])
    apply(Mkdir(1, (b"a",)), NoOp(), Mkdir(1, (b"b",)))
    apply(BanRemove("10.0.0.0/8"))
    state.machine.close()
    assert calls == [("mkdir", [1, 3], [1, 3]), ("all", [1, 2, 3], [1, 2, 3]), ("all", [4], [4]), ("ban", [4], [4])]


async def test_only_the_callback_of_a_feature_may_fail_without_stopping_the_node(tmp_path: Path) -> None:
    state = ReplicatedState(Machine(str(tmp_path / "s"), encode_outcome=encode_outcome, decode_outcome=decode_outcome))
    later: list[object] = []

    def fail(*_: object) -> None:
        raise KeyError("bug")

    state.subscribe(fail)
    state.subscribe(lambda entries, _: later.extend(entries))
    with pytest.raises(KeyError):
        state.apply_batch([CommittedEntry(1, 0, Envelope(NoOp()))])
    fail.__module__ = "raftmft.features.pulls.service"
    for index in (2, 3):
        state.apply_batch([CommittedEntry(index, 0, Envelope(NoOp()))])
    state.machine.close()
    assert len(later) == 2
    with pytest.raises(KeyError):
        await state.raise_feature_errors()


def test_a_callback_with_a_lowest_level_sees_the_raise_to_it_as_an_installed_snapshot() -> None:
    world = World(":memory:")
    for member in MEMBERS:
        world.ok(MemberBoot(member.id, b"nonce", "1", 3))
    state = ReplicatedState(world.machine)
    calls: list[object] = []
    state.on_installed(lambda: calls.append("installed at any level"))
    with state.from_level(2):
        state.subscribe(lambda entries, _: calls.extend(entry.envelope.command for entry in entries))
        state.on_installed(lambda: calls.append("installed"))

    for command in (BanRemove("10.0.0.0/8"), FeatureRaise(2), NoOp(), FeatureRaise(3)):
        state.apply_batch([CommittedEntry(state.applied + 1, 0, Envelope(command))])
    assert calls == ["installed", FeatureRaise(2), NoOp(), FeatureRaise(3)]
