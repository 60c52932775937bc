"""Each domain declares its commands, tables and handlers, and the machine assembles them without a gap."""

import importlib
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core import levels
from raftmft.core.command import BASELINE, RELEASE_0_4, Command, InPlan, by_wire_number, command
from raftmft.core.wiring import Layer, add_layers, combine
from tests.support.core.declared_values import declared_value
from tests.support.core.machine_world import World, open_machine

pytestmark = pytest.mark.slow

CORE = Path(c.__file__).parent


def modules_named(name: str) -> list[dict[str, object]]:
    """Returns the globals of each module of this name in a domain."""
    paths = [path.relative_to(CORE).with_suffix("") for path in CORE.glob(f"*/**/{name}.py")]
    return [vars(importlib.import_module(".".join(("raftmft.core", *path.parts)))) for path in paths]


def test_the_index_has_the_commands_of_all_domains() -> None:
    assert by_wire_number(value for module in modules_named("commands") for value in module.values()) == c.COMMANDS


def test_two_commands_cannot_share_a_wire_number() -> None:
    @command(c.Mkdir.wire_number, BASELINE)
    class Twin(Command):
        name: str

    with pytest.raises(TypeError, match="Mkdir and Twin both have the wire number 40"):
        by_wire_number([c.Mkdir, Twin])


def test_every_command_has_a_handler_and_a_known_feature_level() -> None:
    with closing(open_machine(":memory:")) as machine:
        assert set(machine._handlers) == set(c.COMMANDS.values())
    assert {cls.feature_level for cls in c.COMMANDS.values()} <= {level.number for level in levels.LEVELS}


def test_every_file_and_member_command_declares_the_type_of_its_value() -> None:
    modules = {c.Publish.__module__, c.MemberBoot.__module__}
    assert not [kind for kind in c.COMMANDS.values() if kind.__module__ in modules and not declared_value(kind)]


def test_the_released_steps_of_plans_never_change() -> None:
    """The log stores a step by the name of its class."""

    def released(in_plan: InPlan) -> set[str]:
        return {
            kind.__name__
            for kind in c.COMMANDS.values()
            if kind.in_plan is in_plan and kind.feature_level <= RELEASE_0_4
        }

    assert released(InPlan.ALONE) == {
        "RuleSet",
        "RetentionSet",
        "ProviderSet",
        "UserProviderSet",
        "SyslogSet",
        "ExpectationSet",
        "ConnectionSet",
        "PullJobRemove",
    }
    assert released(InPlan.BATCHED) == {
        "UserTotp",
        "UserCaAdd",
        "UserCaRemove",
        "UserCaRevoke",
        "BanAdd",
        "BanRemove",
        "PullJobSet",
        "MailServerSet",
        "AcmeSet",
    }


def test_two_components_cannot_handle_the_same_command(world: World) -> None:
    with pytest.raises(TypeError, match="more than one component handles BanRemove"):
        combine(world.machine.bans, world.machine.users, world.machine.bans)


def test_a_layer_wraps_exactly_the_commands_that_it_declares() -> None:
    layer = Layer(lambda inner: {c.Mkdir: inner[c.Mkdir], c.Rmdir: inner[c.Rmdir]}, [c.Mkdir, c.Remove])
    with pytest.raises(TypeError, match="differs from its declaration in Remove, Rmdir"):
        add_layers(dict.fromkeys([c.Mkdir, c.Rmdir, c.Remove], lambda _: {}), [layer])


def test_the_feature_levels_run_the_sql_of_all_domains() -> None:
    declared = [
        (number, statement)
        for module in modules_named("tables")
        for number, layout in module["LAYOUTS"].items()
        for statement in layout.statements
    ]
    run = [(level.number, statement) for level in (levels.INITIAL, *levels.LEVELS) for statement in level.changes]
    assert sorted(declared) == sorted(run)


def test_the_digest_covers_every_table_but_the_logs(world: World) -> None:
    for level in levels.LEVELS:
        world.rise(level.number)
        tables = {name for (name,) in world.machine._db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
        assert set(levels.CURRENT.tables(level.number)) == tables - {"audit", "reference_log", "reference_log_sizes"}
