"""The temporary users of benchmarks and drills start no rules, and no other user can become one."""

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.commands import FailedOperation
from raftmft.core.audit.kinds import UPLOAD_FAILED
from raftmft.core.outcome import Code
from raftmft.core.rules.triggers import TRIGGERS
from tests.support.core.expectations_world import Expecting
from tests.support.core.machine_world import key_line, path
from tests.support.core.renames import renaming
from tests.support.core.tenant_world import change

NAME = "test:bench-1"
ADDRESS = "192.0.2.1:5000"


@pytest.fixture
def w():
    world = Expecting()
    world.ok(c.TemporaryUserAdd("bench-1", key_line()))
    return world


def use(w, user):
    session = w.login(user)
    w.ok(c.Mkdir(session, path("d")))
    w.upload("d/a", session=session)
    w.leave_alone()
    w.ok(w.move("d/a", "d/b", session))
    w.download("d/b", session)
    w.ok(c.Remove(session, path("d/b")))
    refuse_login(w, user)
    w.ok(c.UserRemove(user))
    failures = (FailedOperation(UPLOAD_FAILED, "error", "", 1, user, ADDRESS, session, name) for name in ("/d/c", None))
    w.ok(c.RecordFailures("id-n1", user.encode(), tuple(failures)))


def refuse_login(w, user):
    w.ok(c.LoginRefused("id-n1", ((ADDRESS, user, "a wrong password", 1),)))


def triggers(w):
    return {event.split()[0] for event in w.events()}


def test_a_temporary_user_starts_no_rule_but_is_audited(w):
    w.rule(on=[trigger for trigger in TRIGGERS if trigger not in ("inspect", "schedule")])
    use(w, NAME)
    assert not w.events()
    assert {"login", "publish", "read_end", "remove", UPLOAD_FAILED} <= set(w.kinds(user=NAME))
    w.user("bench-1234abcd")
    use(w, "bench-1234abcd")
    assert triggers(w) == {"login", "mkdir", "upload", "rename", "download", "delete", "login-refused", "upload-failed"}
    w.assert_replays()


def test_a_client_does_not_avoid_the_rules_for_refused_logins_by_inventing_such_a_name(w):
    w.rule(on=["login-refused"])
    refuse_login(w, "test:bench-2")
    assert triggers(w) == {"login-refused"}


def test_its_files_are_not_inspected_while_they_are_in_its_home(w):
    w.rule(on=["inspect"])
    w.upload("a", session=w.login(NAME))
    assert w.names("", NAME) == [b"a"]
    rules = w.machine.rules
    assert rules.matching("inspect", rules.facts(user=NAME, path="/a", file="/:f/a"))


async def test_its_files_meet_no_expectation(w):
    await w.expect(folder=f"/{NAME}")
    await w.send("01 02:00", "a", session=w.login(NAME))
    assert w.arrived() == 0


def test_no_other_user_gets_such_a_name(w):
    name = "test:bench-2"
    for command in (c.UserAdd(name), change(f"add user {name}"), renaming(w.machine, "ann", name)):
        assert w.refused(command) == Code.BAD_NAME
    w.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    assert w.refused(c.TemporaryUserAdd("bench-2", key_line(), "admin token desk")) == Code.PERMISSION


def test_a_temporary_user_can_only_be_removed(w):
    w.do("add group partners")
    for command in (
        c.UserSet(NAME, "hash"),
        c.UserKeyAdd(NAME, key_line(1)),
        change(f"join user {NAME}", group="partners"),
        change(f"grant user {NAME}", folder="f", at="/f", path="/", rights="all"),
        change(f"set user {NAME}", links="share"),
        renaming(w.machine, NAME, "partner"),
    ):
        assert "can only be removed" in w.apply(command).rejection.text
    assert w.machine.profiles.protocols(NAME) == ["sftp"]
    w.do(f"remove user {NAME}")


def test_its_test_data_enters_no_default_trash(w):
    w.ok(c.ConfigSet("trash.default_s", "3600"))
    session = w.login(NAME)
    w.put(session, "a", seed=1)
    w.put(session, "a", seed=2)
    w.ok(c.Remove(session, path("a")))
    w.put(session, "b", seed=3)
    assert not w.machine.catalog.rows("SELECT path FROM kept")
    w.do(f"remove user {NAME}", force=True)
    assert not w.machine.catalog.rows("SELECT path FROM kept")
