"""Which zones the arguments of `raftmft drill` take down."""

from unittest.mock import Mock

import click
import pytest

from raftmft.cli.load.drill import _allowed, _parse
from raftmft.errors import ConfigError


def zones_of(arguments):
    answer = {
        "members": [{"name": "n1", "state": "alive"}],
        "zones": [{"name": "east"}, {"name": "pause"}],
        "kinds": [],
    }
    kinds, zone = _parse(arguments.split())
    return _allowed(Mock(get=lambda _: answer), kinds, None, zone, True).get("lose-zone")


@pytest.mark.parametrize(
    ("arguments", "zones"),
    [
        ("all", None),
        ("all lose-zone", ["east", "pause"]),
        ("lose-zone east kill-node", ["east"]),
        ("lose-zone pause", ["pause"]),
    ],
)
def test_zones_fail_only_on_request(arguments, zones):
    assert zones_of(arguments) == zones


def test_refusals_name_the_next_step():
    with pytest.raises(ConfigError, match="no zone 'all'; give one of east, pause, and name other kinds before"):
        zones_of("lose-zone all")
    with pytest.raises(click.UsageError, match="'east' is not a kind"):
        zones_of("kill-node east")
