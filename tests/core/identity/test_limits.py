"""Limits, brute-force protection, managers and multi-step changes, as `apply` decides them."""

from datetime import datetime

import pytest

from raftmft.core import commands as c
from raftmft.core.identity import brute_force
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.identity.access.hours import parse_hours
from raftmft.core.identity.commands import Arrange, PasswordChange, Stage
from raftmft.core.old_logs.commands import Guessed
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from tests.support.core.machine_world import content, path
from tests.support.core.tenant_world import change

pytestmark = pytest.mark.slow

HERE = "192.0.2.1:5000"
THERE = "198.51.100.1:5000"


def login(w, user="ann", address=HERE):
    return c.Login(
        "id-n3", w.machine.members.epoch("id-n3"), user, address, "password", w.machine.users.get(user).credential
    )


@pytest.mark.parametrize("limit", [change("set group all", max_sessions=2), c.ConfigSet("limit.sessions", "2")])
def test_sessions_are_counted_over_users_and_members(w, limit):
    w.ok(limit)
    assert w.refused(login(w)) == Code.LIMIT and w.machine.sessions.reached_limit("ann")[1] == {"id-n1", "id-n2"}
    assert w.do("set user bob", enabled=False) == {"sessions": [w.bob]}
    w.ok(login(w))


def test_user_and_group_limits_both_apply(w):
    w.do("set group all", networks="192.0.2.0/24", names="!*.exe", max_upload_bytes=10)
    w.do("set user ann", networks="*", names="a*", max_upload_bytes=99, max_files=1, expires="2023-11-15T00:00:00Z")
    assert w.refused(login(w, address=THERE)) == Code.PERMISSION
    one, two = (w.begin(w.ann, name)["upload"] for name in ("a1", "A2"))
    assert w.refused(c.Publish(w.ann, one, content(11), w.placement)) == Code.LIMIT
    w.publish(w.ann, one, 10)
    assert w.refused(c.Publish(w.ann, two, content(1), w.placement)) == Code.QUOTA
    for name in map(path, ("b", "a.EXE", "a.exe. ")):
        for command in (
            c.BeginUpload(w.ann, name),
            c.Rename(w.ann, path("a1"), name),
            c.Link(w.ann, path("a1"), name),
            c.Symlink(w.ann, name, b"a1"),
        ):
            assert w.refused(command) == Code.PERMISSION
    w.ok(login(w))
    w.now_ms += 86_400_000
    assert w.apply(login(w)).rejection.text == "account expired"


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("Mon-Fri 08:00-18:00", "05 17:59", "05 18:00"),
        ("Sun 22-2 Europe/Berlin", "01 01:59", "07 01:00"),
        ("monday, Wed 8-12", "01 08:00", "01 13:00"),
        ("Tue 8-12, 14-16", "02 15:00", "03 15:00"),
        ("Fri-Mon", "07 03:00", "02 03:00"),
        ("9-24", "06 23:59", "07 00:00"),
    ],
)
def test_login_hours_match_only_times_inside_their_range(text, inside, outside):
    held = [parse_hours(text).hold(datetime.fromisoformat(f"2024-01-{time}")) for time in (inside, outside)]
    assert held == [True, False], "the first was a Monday"


@pytest.mark.parametrize("text", ["UTC", "Mon,", "8-8", "25-3", "Mo-Fr", "8am-5pm", "8-9 CET"])
def test_invalid_login_hours_are_refused(text):
    with pytest.raises(Refuse):
        parse_hours(text)


def guess(w, times, user="ann", address=HERE):
    w.ok(Guessed(((address, user),) * times))
    return w.machine.brute_force.delay_ms(address, user, w.now_ms)


def test_failed_logins_cause_growing_delays_and_a_ban_that_further_failures_do_not_extend(w):
    assert [guess(w, 1) for _ in range(8)] == [0, 0, 250, 500, 1000, 2000, 4000, 4000]
    assert (guess(w, 0, "bob"), guess(w, 0, "ann", THERE), guess(w, 0, "bob", THERE)) == (4000, 4000, 0)
    guess(w, 12, "root")
    (ban,) = list(w.machine.bans.active())
    assert ban.until_ms == w.now_ms + 600_000 and w.machine.sessions.count() == 2
    w.now_ms += 1000
    guess(w, 50)
    assert w.refused(login(w)) == Code.PERMISSION and list(w.machine.bans.active()) == [ban]
    w.ok(login(w, address=THERE))
    w.now_ms = ban.until_ms
    w.ok(login(w))
    guess(w, 20)
    assert list(w.machine.bans.active())[0].until_ms == w.now_ms + 1_200_000
    w.ok(c.ConfigSet("guess.always", "192.0.2.0/24"))
    assert guess(w, 50) == 0 and not list(w.machine.bans.active())


def test_a_successful_login_clears_only_the_failures_of_its_own_user(w):
    guess(w, 5)
    guess(w, 3, "bob")
    w.ok(login(w))
    assert guess(w, 0) == 250


def test_an_ipv6_network_counts_as_one_client_and_the_table_is_bounded(w, monkeypatch):
    monkeypatch.setattr(brute_force, "MAX_ROWS", 5)
    for number in range(20):
        guess(w, 1, address=f"[2001:db8::{number}]:1")
    assert [ban.network for ban in w.machine.bans.active()] == ["2001:db8::/64"]
    for number in range(20):
        w.now_ms += 1
        guess(w, 1, address=f"192.0.2.{number}:1")
    assert len(w.machine.brute_force.attempts(99)) == 6


def test_automatic_bans_are_off_by_default_in_an_upgraded_cluster(world):
    world.user()
    world.rise()
    assert guess(world, 99) == 0 and not list(world.machine.bans.active())


def test_a_manager_cannot_manage_users_who_are_also_in_another_group(w):
    eve = "admin token eve"
    w.ok(c.AdminTokenAdd("eve", "manager", "0" * 64))
    w.do("set group all", managers=["token:eve"])
    w.do("add group staff", managers=["eve"])
    w.do("join user bob", group="staff")
    w.ok(c.UserSet("ann", "hash", actor=eve))
    w.ok(change("add user cy", eve, groups=["all"]))
    for command in (
        c.UserSet("bob", "hash", actor=eve),
        c.UserRemove("bob", eve),
        c.SessionKill(w.bob, eve),
        c.UserAdd("di", actor=eve),
        c.UserTotp("bob", b"", eve),
        change("add user di", eve),
        change("set user bob", eve, groups=["all"]),
        change("set user ann", eve, groups=["all", "staff"]),
        change("join user ann", eve, group="staff"),
        change("set user ann", eve, grants=[]),
        change("set group all", eve, note="x"),
        change("set option replicas", eve, value="1"),
    ):
        assert w.refused(command) in (Code.PERMISSION, Code.NO_USER, Code.NO_SESSION)
    w.grant("user cy", "all")
    assert w.refused(c.UserSet("cy", "hash", actor=eve)) == Code.NO_USER
    w.ok(c.AdminTokenRemove("eve"))
    assert w.refused(c.UserSet("ann", "hash", actor=eve)) == Code.NO_USER


def test_a_staged_plan_is_applied_atomically(w):
    changes = [
        Change("add", "user", "cy", {}),
        Change("remove", "user", "bob", {}),
        Change("set", "option", "limit.sessions", {"value": "1"}),
        Change("join", "user", "cy", {"group": "x"}),
    ]
    data = encode(changes)
    step = Arrange(data[9:], "", "plan", 1)
    assert w.refused(step) == Code.CONFLICT
    w.ok(Stage("plan", 0, data[:9]))
    assert w.refused(step) == Code.NOT_FOUND
    assert w.machine.profiles.get("cy") is None and w.machine.options.get("limit.sessions") == 0
    w.do("add group x")
    assert w.ok(step) == {"sessions": [w.bob]} and w.machine.catalog.members("x") == ["cy"]


def test_a_password_is_changed_once(w):
    w.do("set user ann", must_change_password=True)
    chosen = PasswordChange("ann", w.machine.users.get("ann").credential, "new", HERE)
    assert w.ok(chosen)["credential"] == w.machine.users.get("ann").credential
    assert w.refused(chosen) == Code.STALE_CREDENTIAL and not w.machine.catalog.terms("user", "ann")
