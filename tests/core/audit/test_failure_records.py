"""The records of failures and of clients, and last logins (feature level 10)."""

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.formats import cef_line, syslog_frame
from raftmft.core.audit.kinds import FAILURE_KINDS, Failure
from raftmft.core.command import FULL_BACKUPS, Verdict
from raftmft.core.fs import failures
from raftmft.core.outcome import Code
from raftmft.core.rules.triggers import INSPECT, TRIGGERS, UPLOAD_FAILED
from tests.support.core.machine_world import content

pytestmark = pytest.mark.slow


def batch(*records, token=b"1"):
    return c.RecordFailures("id-n1", token, records)


def failed(kind="upload_failed", **fields):
    return c.FailedOperation(
        kind,
        "quota",
        "it is full",
        **{
            "user": "ann",
            "address": "192.0.2.1:5000",
            "session": 7,
            "path": "/f/a.csv",
            "label": "/:f/a.csv",
            **fields,
        },
    )


def recorded(world):
    return [
        (one["path"], one["target"], one["size"], Failure.parse(one["outcome"]).times)
        for one in world.machine.audit.query(kind="upload_failed")
    ]


def test_a_batch_is_recorded_once_and_needs_no_session_or_user(r):
    r.ok(c.UserRemove("ann"))
    for token in (b"1", b"1", b"2"):
        r.ok(batch(failed(times=3, size=5), token=token))
    assert recorded(r) == [("/f/a.csv", "/:f/a.csv", 5, 3)] * 2
    assert r.last()["outcome"] == "quota (3 times): it is full"


@pytest.mark.parametrize("records", [[failed("publish")], [failed(times=0)], [failed()] * (failures.MAX_FAILURES + 1)])
def test_a_malformed_batch_is_refused(w, records):
    assert w.refused(batch(*records)) == Code.INVALID


@pytest.mark.parametrize("ending", ["expiry", "restart", "worker"])
def test_the_uploads_of_a_dead_member_or_worker_are_recorded(r, ending):
    r.put(r.ann, "old")
    r.checkpoint(r.ann, r.begin(r.ann, "f/new")["upload"], 1 << 20)
    r.begin(r.ann, "old", truncate=True)
    r.ok(
        {
            "expiry": c.ExpireMember("id-n1", r.machine.members.epoch("id-n1")),
            "worker": c.Logout(r.ann, "worker died"),
            "restart": c.MemberBoot("id-n1", b"again", "1.0", r.machine.settings.level),
        }[ending]
    )
    assert recorded(r) == [("/f/new", "/:f/new", 1 << 20, 1), ("/old", None, None, 1)]


@pytest.mark.parametrize("is_reported_first", [False, True])
def test_a_failed_upload_is_recorded_once_if_its_member_both_reports_it_and_expires(r, is_reported_first):
    commands = [
        c.ExpireMember("id-n1", r.machine.members.epoch("id-n1")),
        batch(failed(upload=r.begin(r.ann, "f/a.csv")["upload"])),
    ]
    for command in commands[::-1] if is_reported_first else commands:
        r.ok(command)
    assert len(recorded(r)) == 1


def test_many_lost_uploads_share_a_record_and_few_are_remembered(w, monkeypatch):
    monkeypatch.setattr(failures, "MAX_REMEMBERED_UPLOADS", 3)
    for number in range(failures.MAX_LISTED_UPLOADS + 5):
        w.begin(w.ann, str(number))
    w.ok(c.Logout(w.ann, "worker died"))
    assert recorded(w)[failures.MAX_LISTED_UPLOADS :] == [(None, None, None, 5)]
    assert len(w.state()[0]["failed_uploads"]) == 3


def test_below_level_10_nothing_changes(world):
    world.rise(FULL_BACKUPS)
    uid = world.user()
    world.begin(session := world.login(), "a")
    assert world.machine.sessions.get(session).client == "" and world.machine.sessions.last_login(uid) is None
    world.ok(c.Logout(session, "worker died"))
    assert world.kinds(user="ann") == ["login", "open", "logout"]


def test_failures_trigger_only_the_rules_on_upload_failed(r):
    r.rule("others", on=[trigger for trigger in TRIGGERS if trigger not in (INSPECT, UPLOAD_FAILED)])
    r.rule(on=[UPLOAD_FAILED], folders=["f"], names="*.csv")
    r.ok(batch(*map(failed, FAILURE_KINDS), failed(path="/f/b.exe", label="/:f/b.exe"), failed(path=None, label=None)))
    assert (r.events("others"), r.events()) == ([], ["upload-failed /:f/a.csv 0"])
    assert r.machine.events.page(rule="r")[0].facts["detail"] == "quota: it is full"


def test_a_pending_file_that_is_refused_later_is_a_failed_upload(r):
    r.rule("scan", on=[INSPECT], hold=True)
    r.ok(
        c.ScreenedPublish(
            r.ann, r.begin(r.ann, "f/a")["upload"], content(9), r.placement, "", c.Attrs(), 0, False, Verdict()
        )
    )
    r.ok(c.HeldVerdict(r.index, Verdict(rule="scan", reason="a virus")))
    assert r.kinds()[-2:] == ["inspect", "upload_failed"] and recorded(r) == [("/f/a", "/:f/a", 9, 1)]
    assert (r.last()["session"], r.last()["outcome"]) == (r.ann, "scan result: the file is refused: a virus")


@pytest.mark.parametrize("kind", FAILURE_KINDS)
def test_failures_are_warnings_in_syslog_and_cef(w, kind):
    w.ok(batch(failed(kind)))
    assert "|5|" in cef_line(w.last(), "1") and b" <108>1 " in syslog_frame(w.last(), "files", "")


def test_a_login_records_its_client_and_is_the_last_login_until_the_user_is_removed(r):
    ann = r.machine.users.get("ann")
    r.do("grant user ann", folder="g", at="/own", path="/", rights="all", subdirectory="/{user}")
    r.grant("user bob", "all", "g")
    r.ok(c.Rmdir(r.bob, (b"g", b"ann")))
    r.now_ms += 5000
    session = r.ok(
        c.ClientLogin(
            "id-n1",
            r.machine.members.epoch("id-n1"),
            "ann",
            "192.0.2.7:9",
            "password",
            ann.credential,
            client="SSH-2.0-\x1b[2J" + "x" * 300,
        )
    )["session"]
    login, client, subdirectory = r.machine.audit.query(after_index=session - 1)
    assert (login["kind"], client["kind"], client["session"]) == ("login", "client", session)
    assert client["target"].startswith(r"SSH-2.0-\u001b[2Jxx") and len(client["target"]) == 128
    assert r.machine.sessions.get(session).client == client["target"] and "created for ann" in subdirectory["target"]
    assert r.machine.sessions.last_login(ann.uid) == (r.now_ms, "192.0.2.7:9")
    r.ok(c.UserRemove("ann"))
    assert r.machine.sessions.last_login(ann.uid) is None
