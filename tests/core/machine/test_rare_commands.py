"""Applies the commands that otherwise only the tests of their features propose.

A release's logs are recorded from tests/core, and every command must succeed in one of them (test_released_logs.py).
"""

from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.identity import plans
from raftmft.core.identity.access.fields import Change
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from tests.support.core.machine_world import HOUR_MS
from tests.support.core.pulls_world import Pulling
from tests.support.core.sample_commands import FULL

pytestmark = pytest.mark.slow
MEMBER = "id-n1"
DAY_MS = 24 * HOUR_MS


def test_an_administrator_is_changed_and_removed(r):
    for command in (c.AdminAdd, c.AdminSet, c.AdminDid, c.AdminSignOut, c.AdminRemove):
        r.ok(FULL[command])
    assert r.refused(FULL[c.AdminSet]) == Code.NOT_FOUND


def test_the_logo_the_audit_key_and_syslog_are_set(r):
    r.ok(c.LogoSet(b"\x89PNG\r\n\x1a\n" + bytes(20), "root"))
    assert r.refused(c.LogoSet(b"text", "root")) == Code.INVALID
    r.ok(c.LogoSet(b"", "root"))
    r.ok(FULL[c.AuditKeySet])
    r.ok(FULL[c.SyslogSet])
    r.ok(replace(FULL[c.SyslogSent], version=r.index))


def test_a_backup_target_is_claimed_and_removed(r):
    r.ok(c.BackupTargetSet("nas", 0, TargetSettings("/mnt/nas").encode(), b"sealed"))
    r.ok(c.BackupClaimed("nas"))
    r.ok(c.BackupTargetRemove("nas", "root"))
    assert r.refused(c.BackupClaimed("nas")) == Code.NOT_FOUND


def test_a_plan_in_one_entry_is_applied(r):
    (line,) = plans.encode([Change("add", "user", "planned", {})], lambda _: 0)
    r.ok(c.PlanStart("plan", 0, line))
    r.ok(c.PlanStep("plan"))
    assert r.machine.users.get("planned")


def test_members_report_clients_and_refusals_and_one_is_removed(r):
    r.ok(c.SessionClient(r.ann, "FileZilla"))
    r.ok(replace(FULL[c.ShareLinkRefused], member=MEMBER))
    r.ok(c.MemberWrites(MEMBER))
    r.ok(c.MemberRemoveChecked("id-n3", "root", tuple(member.id for member in r.machine.members.list())))
    assert r.machine.members.get("id-n3") is None


def test_the_use_of_a_connection_is_noted_and_a_run_is_cancelled():
    world = Pulling(":memory:")
    world.ok(c.ConnectionSet("other", '{"url": "sftp://u@other.example"}'))
    version = world.index
    world.connect()
    world.ok(c.ConnectionUsed("other", version, "test", MEMBER, "refused"))
    world.ok(c.PullCancel("in", "root"))


def test_an_uncertain_push_is_confirmed(r):
    r.ok(c.ConnectionSet("bank", '{"url": "sftp://u@bank.example"}'))
    r.rule("push", actions=[{"line": "push connection=bank"}], attempts=1)
    r.put(r.ann, "f/a")
    (event,) = r.machine.events.page(rule="push")
    r.ok(c.PushClaim(event.id, event.turn, event.member, bytes(16), True, is_sent=True))
    r.ok(c.EventAttempt(event.id, event.turn, "no answer"))
    assert r.refused(c.PushConfirm(event.id, event.turn, 0, "root")) == Code.CONFLICT
    assert r.ok(c.PushConfirm(event.id, r.machine.events.get(event.id).turn, 0, "root")) == {"events": 1}


def test_single_sign_on_creates_a_user_only_in_a_group_that_allows_https(r):
    r.do("add group web", protocols="all")
    r.ok(FULL[c.UserProviderSetWithGroups])
    provider = r.index
    for groups in ((), ("all",)):
        assert r.refused(c.UserProvision("carl", provider, "subject", groups)) == Code.PERMISSION
    for groups in (("web",), ("web", "all"), ()):
        r.ok(c.UserProvision("carl", provider, "subject", groups))
    assert not r.machine.users.get("carl").enabled
    bindings = r.machine.user_sign_ins.provider
    (earlier,) = bindings.bindings()
    r.ok(c.UserSubjectReplace(provider - 1, "subject", "oid:0"))
    r.ok(c.UserSubjectReplace(provider, "subject", "oid:1"))
    (later,) = bindings.bindings()
    assert later.subject == "oid:1" and later.continues(earlier)
    assert not later._replace(since_ms=later.since_ms + 1).continues(earlier)
    r.ok(c.UserUnbindAll("root"))
    assert not bindings.bindings()


def test_a_password_expires_after_its_reviews(r):
    r.ok(c.ConfigSet(PUBLIC_URL_KEY, "https://files.example"))
    r.ok(c.MailServerSet('{"server": "mail.example"}', b"sealed", "root"))
    r.do("set user ann", email="ann@example.org")
    r.ok(c.UserSet("ann", "hash"))
    r.ok(c.ConfigSet("password.max_age_days", "30"))
    for _ in range(10):
        assert r.ok(c.PasswordsReview(("ann", "bob"), MEMBER)) == {"postponed": False}
        r.now_ms += 5 * DAY_MS
    assert r.machine._db.execute("SELECT 1 FROM audit WHERE target = 'password of ann expired'").fetchone()


def test_a_reservation_never_replaces_the_progress_of_a_push(r):
    r.rule(folders=["f"], actions=[{"line": "push"}])
    for name in ("f/a", "f/b"):
        r.put(r.ann, name, 1)
    r.ok(c.EventProgress(1, 0, "push closing"))
    assert r.ok(c.PushesReserve((1, 2, 3), ("push ahead",) * 3)) == {"events": [2]}
    assert [r.machine.events.get(number).progress for number in (1, 2)] == ["push closing", "push ahead"]
