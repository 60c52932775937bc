"""At a released feature level, this program applies every entry exactly as that release does.

The logs and their results are stored (tests/support/frozen/README.md). If a test fails, fix the code: members of that
release may still have such entries in their logs. Only the text of a rejection that is not recorded may change.
"""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT, PREVIOUS_RELEASE
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.options import OPTIONS
from raftmft.wire.commands import decode_outcome
from tests.support.core.machine_world import World, open_machine
from tests.support.core.tenant_world import change
from tests.support.frozen import FROZEN, RELEASES
from tests.support.frozen.replaying import decoded, read_logs, replay
from tests.support.suite.first_raise import share_raises

pytestmark = pytest.mark.slow


def logs_of(version):
    return read_logs(FROZEN / f"logs/{version}.msgpack.xz")


PARTS = 2
"""All logs of one release would approach the limit for a single test on a slow machine."""


def without_text(encoded):
    """The bytes of a value enter the chain, but only the code of a rejection does."""
    rejection = decode_outcome(encoded).rejection
    return encoded if rejection is None else rejection.code


def assert_same_results(machine, log):
    entries = decoded(log.entries)
    start = 0
    for outcomes, digest in replay(machine, entries, log.digests):
        end = start + len(outcomes)
        for entry, ours, theirs in zip(entries[start:end], outcomes, log.outcomes[start:end], strict=True):
            assert without_text(ours) == without_text(theirs), (log.origin, entry, decode_outcome(ours))
        assert digest == log.digests[end], f"{log.origin}: the states differ after entries {start + 1} to {end}"
        start = end
    assert start == len(entries)


def assert_is_raised(machine, log):
    index, stamp_ms, _ = log.entries[-1]
    boots = [c.MemberBoot(member.id, b"upgraded", "new", CURRENT.newest) for member in machine.members.list()]
    entries = [
        CommittedEntry(index + number, stamp_ms, c.Envelope(command))
        for number, command in enumerate([*boots, c.FeatureRaise(CURRENT.newest)], 1)
    ]
    assert [outcome for outcome in machine.apply_batch(entries) if not outcome.ok] == [], log.origin
    assert machine.settings.level == CURRENT.newest
    assert machine.digest(), "every table of the newest level can be read"


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("version", RELEASES)
def test_each_log_gives_the_releases_results_and_is_then_raised_to_the_newest_level(version, part):
    for log in list(logs_of(version))[part::PARTS]:
        machine = share_raises(open_machine(":memory:"))
        assert_same_results(machine, log)
        assert_is_raised(machine, log)
        machine.abandon()


def test_every_released_command_succeeds_in_some_log():
    accepted = {
        type(entry.envelope.command)
        for version in RELEASES
        for log in logs_of(version)
        for entry, outcome in zip(decoded(log.entries), log.outcomes, strict=True)
        if decode_outcome(outcome).ok
    }
    assert {command for command in c.COMMANDS.values() if command.feature_level <= PREVIOUS_RELEASE} - accepted == set()


@pytest.mark.parametrize("version", RELEASES)
def test_an_option_of_a_later_level_is_rejected_like_an_unknown_one(version):
    """No stored log can name the options that were added after it was recorded."""
    world = World(":memory:")
    world.rise(RELEASES[version])
    for setting in (lambda key: c.ConfigSet(key, "1"), lambda key: change(f"set option {key}", value="1")):
        unknown = world.apply(setting("no.such.option")).rejection
        for key in (key for key, option in OPTIONS.items() if option.level > RELEASES[version]):
            rejection = world.apply(setting(key)).rejection
            assert rejection.code == unknown.code, key
            assert rejection.text == unknown.text.replace("no.such.option", key)
