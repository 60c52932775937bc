"""Until feature level 15 is in force, this program applies every entry exactly as version 0.5.0 does."""

import base64
import json
import random
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.acme.state import AcmeState
from raftmft.core.as2.profiles import Identity, Partner, ProfileCertificate
from raftmft.core.fs.namespace import FILE
from raftmft.core.levels import RELEASE_0_5
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.rules.destinations.health import UNREACHABLE
from tests.support.cluster.released import RELEASED_0_5, is_in_history
from tests.support.core.inspections import DOUBT, UNSCANNABLE
from tests.support.core.links_world import HERE, Linking
from tests.support.core.machine_world import HOUR_MS, content, key_line, path
from tests.support.core.pulls_world import Pulling, remote
from tests.support.core.renames import renaming
from tests.support.core.replay import (
    AtLevel,
    assert_same_replay,
    commands_of,
    random_logs,
    repeat_at_random,
    set_every_option,
    use_newer_options,
)
from tests.support.core.resumable_world import spec
from tests.support.core.sample_commands import FULL
from tests.support.core.tenant_world import GRANT
from tests.support.core.transfers_world import digest

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED_0_5), reason="the git history of the releases is missing"),
]
COMMANDS = commands_of(RELEASE_0_5)
DAY_MS = 24 * HOUR_MS
MEMBER = "id-n1"
SIGNED = c.Proof(b"head", b"theirs", b"signature")
MDN = c.Proof(b"mdn", b"ours")
PUSH = [{"line": "push connection=bank"}, {"line": "delete"}]


class AtLevel14(AtLevel, Linking, Pulling):
    """The cluster has a mail server. The replay compares the state after each command of this level."""

    def __init__(self, file):
        super().__init__(RELEASE_0_5, file)
        self.ok(c.ConfigSet(PUBLIC_URL_KEY, "https://files.example"))
        self.ok(c.MailServerSet('{"server": "mail.example"}', b"sealed", "root"))

    def ok(self, command):
        value = super().ok(command)
        if type(command) in COMMANDS:
            self.record_state()
        return value

    def newest_event(self, rule):
        return self.machine.events.page(rule=rule)[0]

    def start_batches(self):
        """Returns the names in each batch that can run."""
        store = self.machine.batches.store
        while self.ok(c.BatchesStart(tuple(batch.event for batch in store.select("1", limit=100))))["more"]:
            pass
        events = map(self.machine.events.get, self.due(rule="batch"))
        return [[file.facts["name"] for file in self.machine.events.files.page(event, 0)] for event in events]

    def finish(self, event):
        self.ok(c.EventStep(event.id, self.machine.events.get(event.id).turn, ""))

    def resent(self, name):
        """Uploads a file, and returns its description for a resend."""
        self.publish(self.ann, self.begin(self.ann, f"g/{name}")["upload"], digest=digest(10))
        return c.ResentFile(self.index, self.stat(f"g/{name}")["version"], f"/:g/{name}", 10, digest(10), user="ann")


def collect_batches(w):
    w.rule("batch", batch_marker="*.done", folders=["f"], results="private", steps=2)
    for name in ("a", "b.part", "removed", "d/unmarked"):
        w.put(w.ann, f"f/{name}")
    w.ok(w.move("f/b.part", "f/b"))
    w.ok(c.Remove(w.ann, path("f/removed")))
    w.put(w.ann, "f/all.done")
    assert w.start_batches() == [["a", "b", "all.done"]]
    event = w.machine.events.get(*w.due(rule="batch"))
    w.ok(c.EventResult(event.id, event.turn, 1, 0, 0, 0, "/:f/all.zip", content(7), "d", w.placement))
    w.finish(event)
    w.ok(c.EventFilesSweep(event.id))

    w.put(w.ann, "f/c")
    w.ok(c.BatchesLack((("ann", "/f/refused", w.index),)))
    w.put(w.ann, "f/incomplete.done")
    incomplete = w.newest_event("batch")
    assert ["c", "incomplete.done"] not in w.start_batches()
    w.ok(c.BatchClose(incomplete.id, "root"))
    w.start_batches()

    w.rule("daily", batch_schedule="daily", folders=["g"])
    w.put(w.ann, "g/a")
    w.wait(HOUR_MS)
    w.ok(c.BatchesDue("daily", w.now_ms, w.now_ms))
    w.start_batches()
    assert w.due(rule="daily")


def send_privately(w):
    def new_draft(kind="share"):
        number = w.ok(c.DraftCreate(w.ann, kind))["id"]
        return number, f".raftmft-sendings/{number}"

    def addressees(email):
        return (c.Addressee(email, f"hash {w.index}", b"sealed"),)

    draft, folder = new_draft()
    w.put(w.ann, f"{folder}/offer")
    assert not w.reads(w.bob, f"{folder}/offer")
    w.ok(c.DraftProtect(w.ann, draft, True, False))
    sending = c.ShareLinkSendLimited(
        w.ann,
        "share",
        path(folder),
        "token",
        w.now_ms + DAY_MS,
        recipients=addressees("eve@example.org"),
        max_per_recipient=1,
    )
    assert not w.apply(sending).ok, "it has no password"
    link = w.ok(replace(sending, password_hash="$hash"))["id"]
    assert w.code(c.Remove(w.ann, path(f"{folder}/offer"))) == Code.PERMISSION
    for _ in range(2):
        w.ok(c.ShareLinkTry(link))
        w.ok(c.ShareLinkWrongPassword(link, MEMBER, HERE, False, b"fingerprint"))
    w.ok(c.ShareLinkExtend(w.ann, link, w.now_ms + 2 * DAY_MS))
    w.ok(c.ShareLinkMail(w.ann, link, addressees("joe@example.org"), replaces="eve@example.org"))
    w.ok(c.ShareLinkLimit(w.ann, link, 2))
    visitor = w.visit(link, email="joe@example.org")
    download = w.ok(c.ShareLinkDownload(visitor, path(folder)))["id"]
    assert w.ok(c.ShareLinkArchive(visitor, download, (path(f"{folder}/offer"),)))["used_up"] == []
    w.ok(c.ShareLinkDelivered(download))
    w.ok(c.SendingDelete(w.ann, link=link))
    w.ok(c.SendingDelete(w.ann, draft=new_draft()[0]))
    for _ in range(4):
        w.ok(c.SendingsExpire())
    assert not w.reads(w.ann, f"{folder}/offer")
    _, requested = new_draft("request")
    w.put(w.visit(w.ok(w.sending(requested, kind="request"))["id"]), f"{requested}/answer")


def receive_as2_messages(w):
    certificate = ProfileCertificate(base64.b64encode(b"theirs").decode())
    partner = Partner("acme", 0, "ACME", (certificate,), identity="us", user="ann", directory="/in")
    w.ok(c.As2ProfileSet("identity", "us", Identity("us", 0, "US").spec()))
    w.ok(c.As2ProfileSet("partner", "acme", partner.spec()))
    w.do("set user ann", protocols="all")
    w.ann = w.login()
    login = (MEMBER, w.machine.members.epoch(MEMBER), "ann", HERE, "partner", w.machine.users.get("ann").credential)
    session = w.ok(c.ProtocolLogin(*login, protocol="as2", source="as2:acme"))["session"]
    for is_async, body in ((False, None), (True, content(7, 2))):
        arrival = c.Arrival("US", "ACME", f"{w.index}@acme", "mic", "a.edi", "sha256", SIGNED, is_async)
        message = c.As2Receive(session, arrival, content(10), b"", "digest", body, True, w.placement, None, MDN)
        assert w.ok(message) == {}
        assert not w.apply(message).ok
        w.ok(c.As2Repeat(session, arrival, "digest", MDN))
        assert w.code(c.As2Repeat(session, arrival, "other content", MDN)) == Code.EXISTS
    assert w.names("in") == [b"a (2).edi", b"a.edi", b"old.csv"]
    w.ok(c.As2MdnQueue("acme", "unreadable@acme", b"mdn", MEMBER))
    stored = w.machine.as2.messages.select("1")[0]
    w.ok(c.As2Export(stored.id, True, "root"))
    w.ok(c.As2Pack(stored.signed, content(20, 3), w.placement))
    w.ok(c.ConfigSet("as2.keep_content_s", "1"))
    for _ in range(2):
        w.wait(HOUR_MS)
        w.ok(c.As2Expire())


def send_as2_messages(w):
    w.rule("as2", names="*.out", actions=PUSH, attempts=1)
    for verdict in ("confirmed", "failed", "late"):
        w.put(w.ann, f"f/{verdict}.out")
        event = w.newest_event("as2")
        sending = c.As2Sending(
            event.id, event.turn, event.member, 0, "acme", "US", "ACME", verdict, "mic", "a", "", MDN
        )
        message = w.ok(sending)["message"]
        w.ok(c.As2Await(event.id, event.turn, message, HOUR_MS, "push"))
        if verdict == "late":
            w.ok(c.As2MdnIgnored(event.id, message, "it is not signed"))
            w.wait(HOUR_MS)
            w.ok(c.EventsTimeOut())
            assert w.newest_event("as2").state == "failed"
        state = "failed" if verdict == "failed" else "confirmed"
        assert w.ok(c.As2Verdict(message, "mic", state, "their reason", SIGNED))["state"] == state


def rename_a_user(w):
    w.do("add folder t")
    w.do("grant group all", **GRANT)
    w.ann = w.login()
    w.rule("own", users=["ann"])
    w.put(w.ann, "data/x")
    w.link("out")
    for old, new in (("ann", "zoe"), ("zoe", "ann"), ("bob", "robert")):
        w.ok(renaming(w.machine, old, new))
        while w.ok(c.UserRenameStep())["more"]:
            pass
        assert w.names("data", new) == ([] if new == "robert" else [b"x"])
    assert not w.apply(renaming(w.machine, "ann", "robert")).ok
    w.do("add user bob", groups=["all"])
    w.ann = w.login()


def push_to_a_destination(w):
    destination = "connection bank"
    w.rule("push", names="*.pay", actions=PUSH)
    for size in (1, 2):
        w.put(w.ann, "f/a.pay", size)
    for event in w.machine.events.page(rule="push"):
        w.ok(c.PushClaim(event.id, event.turn, event.member, bytes(16), True, is_sent=True, temporary="a.part"))
    event = w.newest_event("push")
    w.ok(c.EventsRoute(event.member, (event.id,), "id-n2"))
    w.ok(c.DestinationReport(destination, UNREACHABLE, w.index, "no route", "id-n3"))
    w.ok(c.LocalFailureReport(destination, MEMBER, "no route"))
    w.ok(c.LocalFailureEnd(destination, "id-n2", True))
    w.ok(c.LocalFailureReport(destination, MEMBER, "no route", is_check=True))
    w.ok(c.LocalFailuresIgnore(MEMBER, (destination,), True, "root"))
    for is_paused in (True, False):
        w.ok(c.ConnectionPause("bank", is_paused, HOUR_MS * is_paused, "root"))
    w.ok(c.EventSkip(event.id, w.newest_event("push").turn))
    w.wait(30 * DAY_MS)
    w.ok(c.EventsExpire(w.newest_event("push").member, "push", destination))


def rerun_and_recall_files(w):
    rerun, resent, downloaded = map(w.resent, ("rerun", "resent", "downloaded"))
    (version,) = w.rule("again", folders=["g"]).passed
    run = w.ok(c.RuleRunBegin("again", "/:g", "root"))["run"]
    assert w.ok(c.RuleRun("again", run, ((rerun.location, rerun.version, False),)))["skipped"] == [""]
    w.ok(c.TransferResend("1", "again", version, (resent,), force=True, actor="root"))
    w.ok(c.ConfigSet("trash.default_s", "3600"))
    w.ok(c.DefaultTrashStep())
    w.ok(c.Remove(w.ann, path("g/downloaded")))
    w.ok(c.DownloadResend("2", downloaded, "root"))
    w.ok(c.FileRecall(rerun.location, w.stat("g/rerun")["id"], rerun.version, reason="wrong partner"))
    w.ok(c.Mkdir(w.ann, path("g/empty")))
    assert w.ok(c.DirectoryRecall("/:g/empty", w.stat("g/empty")["id"]))["removed"]


def upload_small_files(w):
    w.put(w.ann, "small")
    target = c.UploadTarget(*w.ok(c.PrepareOverwrite(w.ann, path("small"), 0o640))["target"])
    w.ok(c.PublishStaged(w.ann, target, content(100_000), w.placement, "d", c.Attrs()))
    upload = w.begin(w.ann, "small", truncate=True)["upload"]
    w.ok(c.PublishInline(w.ann, upload, content(5), bytes(5), "d", c.Attrs()))
    home = w.machine.users.get("ann").uid
    fields = {"size": 5, "digest": "d", "has_content": True, "manifest": content(5), "stored": bytes(5)}
    w.ok(c.ImportEntry(home, path("imported"), FILE, 0o640, 1000, 2000, "stamp", **fields))
    w.ok(c.ImportRemove(home, ((path("imported"), "stamp"),), "root"))
    assert b"imported" not in w.names()


def rescue_pulled_files(w):
    w.connect()
    w.take(taken := remote("taken"))
    w.ok(c.PullMarkShared(*w.attempt_now, w.job.id, (taken.key("bank"),)))
    w.ok(c.PullRescue(*w.attempt_now, remote("refused").encode(), content(10), "d", w.placement, "no space"))
    w.end()


def invite_a_partner(w):
    w.do("add user carl", email="carl@example.org", protocols="sftp")
    assert "skipped" not in w.ok(c.UserInviteOnce("carl", "token", b"sealed", DAY_MS, MEMBER))
    assert "skipped" in w.ok(c.UserInviteOnce("carl", "second token", b"sealed", DAY_MS, MEMBER))
    w.ok(c.InvitationAccept("token", "", key_line(), MEMBER, HERE, w.machine.users.get("carl").credential))
    for fingerprint in (b"same", b"same", b"other"):
        w.ok(c.SecretsRefused((("192.0.2.1", "carl", fingerprint, 2),)))
    assert [w.ok(c.MailTokenLease(holder))["granted"] for holder in ("first", "second")] == [True, False]
    w.ok(c.MailTokenRelease("first", b"sealed", b"rotated"))


def configure_listeners(w):
    w.ok(c.GatewayAdd("dmz", "dmz.example", 7030, b"member", b"sealed", b"token"))
    w.ok(c.GatewayConfigure("dmz", True, "pool"))
    w.ok(c.RsaKeyAdd(MEMBER, "label", b"sealed"))
    w.ok(c.AcmeSet(json.dumps({"names": ["files.example"], "directory": "https://ca.example/dir", "key_type": "rsa"})))
    job = AcmeState.read(w.machine.settings).last_job + 1
    w.ok(c.AcmeAssign(job, 1, MEMBER))
    w.ok(c.AcmeNextKey(job, 1, b"account key"))
    w.ok(c.AcmeAccountSave(job, 1, b"account key", "https://ca.example/account"))
    w.ok(c.AcmeSave(job, 1, order_url="https://ca.example/order", sealed_key=b"key"))
    w.ok(c.AcmeIssued(job, 1, "chain", w.now_ms, w.now_ms + 90 * DAY_MS))
    certificate = AcmeState.read(w.machine.settings).certificate
    w.ok(c.AcmeRenewalInfo(certificate.digest, w.now_ms, w.now_ms + DAY_MS, w.now_ms + 2 * DAY_MS))
    w.ok(c.AcmeRenew(is_new_account=True))
    w.ok(c.AcmeKeepAccount("root"))


def fail_inspections(w):
    with_caveat = replace(w.rule("scan", on=("inspect",)), reason="scan: it read little")
    for name, verdict in (("outage", DOUBT), ("large", UNSCANNABLE), ("header", with_caveat)):
        upload = w.ok(c.ResumableCreate(w.ann, spec(name, f"f/{name}"), True))["upload"]
        w.ok(c.ScreenedPublish(w.ann, upload, content(100), w.placement, "d", c.Attrs(), 0, False, verdict))


LOGS = (
    (collect_batches, send_privately, receive_as2_messages, send_as2_messages, rename_a_user),
    (upload_small_files, rescue_pulled_files, rerun_and_recall_files, push_to_a_destination),
    (invite_a_partner, configure_listeners, set_every_option),
    (fail_inspections,),
)


def test_logs_give_the_released_programs_state_and_outcomes(tmp_path):
    worlds = []
    for number, scenarios in enumerate(LOGS):
        worlds.append(w := AtLevel14(tmp_path / f"state{number}"))
        first = len(w.entries)
        for scenario in scenarios:
            scenario(w)
        repeat_at_random(w, first, random.Random(number))
        for command in COMMANDS:  # most of these refer to something that does not exist
            w.apply(FULL[command])
    assert set(COMMANDS) - set().union(*(w.accepted() for w in worlds)) == set()
    assert_same_replay(RELEASED_0_5, [*worlds, *random_logs(RELEASE_0_5, use_newer_options)], tmp_path)
