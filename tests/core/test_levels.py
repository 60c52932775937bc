"""The feature level: one entry raises it once all know it; nothing of it shows below; too old a program stops."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftmft.core import commands as c
from raftmft.core import levels
from raftmft.core.levels import BASELINE, ENCRYPTION, LEVELS, Features, Level
from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.core.members.rsa_keys import RSA_MIGRATED_MS
from raftmft.core.outcome import Code, Outcome
from raftmft.errors import ProgramTooOld
from raftmft.wire.commands import decode_outcome, encode_outcome
from tests.support.core.machine_world import BOOTSTRAP, HOUR_MS, MEMBERS, World, open_machine
from tests.support.core.random_commands import STEPS, Author
from tests.support.database_images import copy_state
from tests.support.next_level import FEATURES, NEXT, MarkedMkdir, NextMachine, teach
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

BEFORE = NEXT - 1
LINE = f"the cluster is at feature level {NEXT} and this program knows level {BEFORE} only: run a version that knows"


def next_machine(path: Path | str) -> Machine:
    return NextMachine(str(path), encode_outcome=encode_outcome, decode_outcome=decode_outcome)


class NextWorld(World):
    """Three members, all of which run the next version."""

    def __init__(self, file: Path, *, boots: int = 3) -> None:
        super().__init__(file, bootstrap=False)
        self.machine.close()
        self.machine = next_machine(file)
        self.ok(BOOTSTRAP)
        for member in MEMBERS[:boots]:
            self.ok(c.MemberBoot(member.id, b"begun", "99", NEXT))

    def rise(self) -> None:
        assert self.ok(c.FeatureRaise(NEXT)) == {"level": NEXT}


@pytest.fixture
def risen(tmp_path: Path) -> NextWorld:
    world = NextWorld(tmp_path / "state.db")
    world.rise()
    return world


def tables(machine: Machine) -> set[str]:
    return {name for (name,) in machine._db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}


# --- raising ---------------------------------------------------------------------------------------------------------
def test_a_cluster_begins_with_the_first_level(world: World) -> None:
    assert world.machine.settings.level == BASELINE
    assert levels.CURRENT.newest == LEVELS[-1].number, "what this program knows"


@pytest.mark.parametrize("steps", [[levels.RELEASE_0_5], [levels.RELEASE_0_4, levels.RELEASE_0_5]])
def test_only_an_upgraded_cluster_records_when_it_got_stored_rsa_keys(world: World, steps: list[int]) -> None:
    for level in steps:
        for member in MEMBERS:
            world.ok(c.MemberBoot(member.id, bytes([level]), "1", level))
        world.ok(c.FeatureRaise(level))
    assert bool(world.machine.settings.get(RSA_MIGRATED_MS, 0)) == (len(steps) > 1)
    world.ok(c.ClusterPause("a backup", "s", 1, 1))
    assert not world.machine.settings.get(RSA_MIGRATED_MS, 0)


def test_the_level_rises_only_when_all_members_support_it(tmp_path: Path) -> None:
    world = NextWorld(tmp_path / "s", boots=2)
    assert world.refused(c.FeatureRaise(NEXT)) == Code.CONFLICT, "nothing was heard of n3 yet"
    world.ok(c.MemberBoot("id-n3", b"old", "1", BEFORE))
    assert world.refused(c.FeatureRaise(NEXT)) == Code.CONFLICT, "n3 runs an older version"
    world.ok(c.MemberBoot("id-n3", b"new", "99", NEXT))
    world.ok(c.MemberBoot("id-n1", b"rolled back", "1", BEFORE))
    assert world.refused(c.FeatureRaise(NEXT)) == Code.CONFLICT, "n1 was rolled back"
    world.ok(c.MemberBoot("id-n1", b"and forth", "99", NEXT))
    assert "marks" not in tables(world.machine)
    world.rise()
    assert world.machine.settings.level == NEXT and "marks" in tables(world.machine)
    assert world.machine.audit.verify() is None
    before = world.state()
    for level in (NEXT, BEFORE):
        assert world.ok(c.FeatureRaise(level)) == {"level": NEXT}
    assert world.state() == before, "said twice, and asked to fall: nothing changes"


def test_an_upgrade_that_skips_releases_gives_the_same_layout_and_defaults() -> None:
    direct = World(":memory:")
    direct.rise(levels.PULL_JOBS)
    direct.user()
    for member in MEMBERS:
        direct.ok(c.MemberBoot(member.id, b"upgraded", "1.0", levels.CURRENT.newest))
    stepwise = direct.copied(":memory:")
    direct.ok(c.FeatureRaise(levels.CURRENT.newest))
    for level in levels.CURRENT.between(levels.PULL_JOBS, levels.CURRENT.newest):
        stepwise.ok(c.FeatureRaise(level.number))
    for query in ("SELECT name, sql FROM sqlite_master", "SELECT * FROM settings"):
        assert set(direct.machine._db.execute(query)) == set(stepwise.machine._db.execute(query))


def test_an_admitted_host_that_never_started_can_block_a_new_level(tmp_path: Path) -> None:
    world = NextWorld(tmp_path / "s")
    world.ok(c.TokenCreate("ab" * 32, "active", HOUR_MS))
    spec = c.MemberSpec("id-n4", "n4", "10.0.0.4", 1, 2, 3, "4" * 64)
    world.ok(c.MemberAdmit("ab" * 32, "key", spec, 5, "1", BEFORE))
    assert world.refused(c.FeatureRaise(NEXT)) == Code.CONFLICT
    world.ok(c.MemberAdmit("ab" * 32, "key", spec, 5, "99", NEXT))
    row = world.machine.members.get("id-n4")
    assert row is not None and (row.version, row.supports) == ("99", NEXT)
    world.rise()


def test_the_level_cannot_be_raised_before_the_bootstrap(tmp_path: Path) -> None:
    world = World(tmp_path / "s", bootstrap=False)
    assert world.refused(c.FeatureRaise(NEXT)) == Code.INVALID


def test_levels_must_be_consecutive_and_the_first_has_no_migration() -> None:
    for wrong in ([Level(2, "x")], [Level(1, "x"), Level(3, "y")], [Level(1, "x", ("CREATE TABLE x (x)",))]):
        with pytest.raises(AssertionError):
            Features(wrong)


# --- below -----------------------------------------------------------------------------------------------------------
def test_a_command_of_a_later_level_leaves_no_trace(tmp_path: Path) -> None:
    world = NextWorld(tmp_path / "s")
    world.user()
    session = world.login()
    digest = world.machine.digest()
    applied = world.machine.applied
    command = MarkedMkdir(session, (b"d",), None, "m")
    world.now_ms += HOUR_MS
    identity = c.CommandId("id-n1", world.machine.members.epoch("id-n1"), 1)
    for _ in range(2):
        outcome = world.apply(command, identity=identity)
        assert outcome.rejection is not None and outcome.rejection.code == Code.CONFLICT
        assert f"this needs feature level {NEXT} and the cluster is at level {BASELINE}" in outcome.rejection.text
    assert (world.machine.digest(), world.machine.applied) == (digest, applied), "not even the time, or the id"
    world.rise()
    assert world.apply(command, identity=identity).rejection is None


# --- too old ---------------------------------------------------------------------------------------------------------
def test_an_outdated_program_stops_at_the_entry_that_raises_the_level(tmp_path: Path) -> None:
    world = NextWorld(tmp_path / "s")
    entries = [*world.entries]
    world.rise()
    old = open_machine(tmp_path / "old")
    old.apply_batch(entries)
    with pytest.raises(ProgramTooOld, match=LINE):
        old.apply_batch(world.entries[len(entries) :])
    assert old.applied == entries[-1].index, "and does not apply it"


def test_an_outdated_program_can_neither_boot_nor_join(risen: NextWorld) -> None:
    risen.ok(c.TokenCreate("ab" * 32, "active", HOUR_MS))
    spec = c.MemberSpec("id-n4", "n4", "10.0.0.4", 1, 2, 3, "4" * 64)
    for command in (c.MemberBoot("id-n1", b"again", "1", BEFORE), c.MemberAdmit("ab" * 32, "k", spec, 5, "1", BEFORE)):
        assert risen.refused(command) == Code.CONFLICT
        rejection = risen.apply(command).rejection
        assert rejection is not None and LINE in rejection.text
    risen.ok(c.MemberAdmit("ab" * 32, "k", spec, 5, "99", NEXT))
    assert risen.refused(c.MemberAdmit("ab" * 32, "k", spec, 5, "1", BEFORE)) == Code.CONFLICT, "nor a second time"


def test_an_outdated_program_refuses_a_newer_state_or_snapshot(risen: NextWorld, tmp_path: Path) -> None:
    copy_state(risen.machine.path, str(tmp_path / "copy"))
    digest = risen.machine.digest()
    risen.machine.close()
    with pytest.raises(ProgramTooOld, match=rf"state\.db: {LINE}"):
        open_machine(risen.file)
    old = open_machine(tmp_path / "old")
    for attempt in (old.check, old.load):
        with pytest.raises(ProgramTooOld, match=rf"copy: {LINE}"):
            attempt(str(tmp_path / "copy"))
    old.apply_batch([CommittedEntry(1, 1, c.Envelope(BOOTSTRAP))])  # it still holds its own state
    again = next_machine(risen.file)
    assert again.digest() == digest and again.settings.level == NEXT


def test_a_newer_program_takes_an_older_state_and_changes_nothing_in_it(world: World, tmp_path: Path) -> None:
    world.user()
    copy_state(world.machine.path, str(tmp_path / "copy"))
    digest = world.machine.digest()
    world.machine.close()
    newer = next_machine(world.file)
    assert newer.digest() == digest and "marks" not in tables(newer)
    other = next_machine(tmp_path / "other")
    other.load(str(tmp_path / "copy"))
    assert other.digest() == digest and "marks" not in tables(other)
    newer.close()
    world.machine = open_machine(world.file)
    assert world.machine.digest() == digest, "and an older program may go on with it"


def test_loading_a_snapshot_adopts_its_feature_level(risen: NextWorld, tmp_path: Path) -> None:
    copy_state(risen.machine.path, str(tmp_path / "copy"))
    behind = next_machine(tmp_path / "behind")
    assert behind.settings.level == BASELINE
    behind.load(str(tmp_path / "copy"))
    assert behind.settings.level == NEXT and behind.digest() == risen.machine.digest()
    assert behind.references.newest(1000) == 0, "every reader uses the new database"


# --- two versions side by side ---------------------------------------------------------------------------------------
class BusyAuthor(Author):
    """An author whose members run the version that knows `level`, and who asks for what the next level brings."""

    def __init__(self, world: World, level: int) -> None:
        self.level = level
        self.tried = list[CommittedEntry]()
        super().__init__(world)
        if level > BASELINE:
            self.send(c.FeatureRaise(level), False)

    def send(self, command: c.Command, has_id: bool) -> Outcome:
        if isinstance(command, c.MemberBoot):
            command = replace(command, supports=self.level)
        elif isinstance(command, c.ConfigSet) and self.level >= ENCRYPTION and len(self.outcomes) % 2:
            command = c.MemberZone(MEMBERS[len(self.outcomes) % 3].id, ("a", "b", "")[len(command.value) % 3], has_id)
        elif isinstance(command, c.Mkdir) and (len(self.outcomes) % 2 or not self.tried):
            marked = MarkedMkdir(command.session, command.path, None, "m")
            if self.world.machine.settings.level == NEXT:
                return super().send(marked, has_id)
            self.world.index += 1  # only who knows the command can decode it
            self.tried.append(CommittedEntry(self.world.index, self.world.now_ms + HOUR_MS, c.Envelope(marked)))
        return super().send(command, has_id)


@pytest.mark.parametrize("level", scaled([BASELINE, BEFORE, NEXT], range(BASELINE, NEXT + 1)))
@settings(max_examples=scaled(4, 25), deadline=None, suppress_health_check=list(HealthCheck))
@given(steps=STEPS, cuts=st.lists(st.integers(0, 120), max_size=6))
def test_at_one_level_two_versions_have_the_same_state(
    level: int, steps: list[tuple[str, int, int, bool]], cuts: list[int]
) -> None:
    with tempfile.TemporaryDirectory() as name:
        world = World(Path(name) / "author", bootstrap=False)
        if level == NEXT:
            world.machine.close()
            world.machine = next_machine(world.file)
        author = BusyAuthor(world, level)
        for step in steps:
            author.step(*step)
        later = Level(NEXT + 1, "later", ("CREATE TABLE later (x)",))
        known = Features((*LEVELS, *FEATURES.between(BEFORE, NEXT), later))
        newer = Machine(f"{name}/newer", encode_outcome=encode_outcome, decode_outcome=decode_outcome, known=known)
        teach(newer)
        entries = sorted([*world.entries, *author.tried], key=lambda entry: entry.index)
        outcomes = {}
        at = 0
        for cut in [*sorted(cut % (len(entries) + 1) for cut in cuts), len(entries)]:
            outcomes |= {outcome.index: outcome for outcome in newer.apply_batch(entries[at:cut])}
            at = max(at, cut)
        assert newer.settings.level == world.machine.settings.level == level
        assert newer.digest() == world.machine.digest()
        for outcome in author.outcomes:
            assert encode_outcome(outcomes[outcome.index]) == encode_outcome(outcome)
        assert author.tried, "the newer one met what the older one cannot decode"
        assert all(outcomes[entry.index].rejection.code == Code.CONFLICT for entry in author.tried)
        world.machine.close()
        newer.close()
