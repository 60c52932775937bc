"""Until feature level 14 is in force, this program applies every entry exactly as version 0.4.0 does."""

import json
import random
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.acme.state import REFUSED, UNUSABLE, AcmeState
from raftmft.core.audit.proofs import draft
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.fs.downloads import CLOSED
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.identity import plans
from raftmft.core.identity.access.fields import Change
from raftmft.core.identity.credentials.totp import STEP_MS
from raftmft.core.levels import RELEASE_0_4
from raftmft.core.options import DELETE_AFTER_KEY, PASSWORD_RESET_KEY, PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.pulls.files import READY, WAITING
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS
from raftmft.core.rules.store import MAIL
from tests.support.cluster.released import RELEASED_0_4, is_in_history
from tests.support.core import ftp_sessions
from tests.support.core.links_world import BIG, HERE, Linking
from tests.support.core.machine_world import HOUR_MS, MEMBERS, content, path
from tests.support.core.pulls_world import Pulling, remote
from tests.support.core.replay import (
    AtLevel,
    assert_same_replay,
    commands_of,
    random_logs,
    repeat_at_random,
    set_every_option,
    use_newer_options,
)
from tests.support.core.retention_world import ONE, TWO
from tests.support.core.sample_commands import FULL

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED_0_4), reason="the git history of the releases is missing"),
]
COMMANDS = commands_of(RELEASE_0_4)
DAY_MS = 24 * HOUR_MS
MEMBER = "id-n1"


class AtLevel13(AtLevel, Linking, Pulling):
    """The cluster has a mail server, and ann and bob have addresses."""

    def __init__(self, file):
        self.succeeded = set()
        super().__init__(RELEASE_0_4, file)
        self.ok(c.ConfigSet(PUBLIC_URL_KEY, "https://files.example"))
        self.ok(c.MailServerSet('{"server": "mail.example"}', b"sealed", "root"))
        for name in ("ann", "bob"):
            self.do(f"set user {name}", email=f"{name}@example.org", display_name=name.title())
        self.epoch = self.machine.members.epoch(MEMBER)

    def ok(self, command):
        value = super().ok(command)
        if type(command) in COMMANDS:
            self.succeeded.add(type(command))
            self.record_state()
        return value

    def credential(self, user):
        return self.machine.users.get(user).credential

    def attempt_mail(self, *failure):
        """Reports an attempt for each waiting message, and returns their number."""
        events = self.machine.events.page(rule=MAIL, state="waiting")
        for event in events:
            self.ok(c.EventAttempt(event.id, event.turn, *failure))
        self.record_state()
        return len(events)

    def redeeming(self, token, user):
        return c.PasswordTokenRedeem(token, f"hash {self.index}", MEMBER, self.epoch, HERE, self.credential(user))


def mail_links(w):
    first = "one@example.org"
    second = "two@example.org"
    link = w.send("out", first, second, names=["a"], message="Hello", notifies=True)
    assert w.attempt_mail("451 later", 60_000) == 2
    assert w.attempt_mail() == 2
    visitor = w.visit(link, email=first)
    w.ok(c.ShareLinkCut(w.ok(c.ShareLinkDownload(visitor, path("out/a")))["id"]))
    assert w.fetch(visitor)
    opened = w.ok(c.OpenRead(visitor, path("out/a")))
    w.ok(c.ReadReport(((visitor, opened["open"], BIG, BIG, CLOSED, ((0, BIG),)),)))
    assert w.ok(c.ShareLinkWithdraw(link, first, w.ann))["sessions"] == [visitor]
    w.ok(c.ShareLinkCodeSend(w.link("out", emails=(second,)), MEMBER, HERE, second, "hash", b"sealed"))
    assert w.attempt_mail("550 unknown") == 2, "the notice of the download, and the code"
    w.ok(c.MailServerSet(""))


def invite_and_reset_passwords(w):
    w.ok(c.ConfigSet(PASSWORD_RESET_KEY, "on"))
    w.ok(c.UserInvite("bob", "withdrawn", b"", DAY_MS, MEMBER))
    w.ok(c.UserInvitationWithdraw("bob"))
    for token in ("replaced", "invitation"):
        assert w.ok(c.UserInvite("bob", token, b"sealed", DAY_MS, MEMBER))["sent_to"] == "bob@example.org"
    assert w.attempt_mail() == 1
    w.ok(w.redeeming("invitation", "bob"))
    for token in ("unused", "reset"):
        w.ok(c.PasswordResetRequest("bob", token, b"sealed", MEMBER, HERE))
    assert w.attempt_mail() == 2
    w.ok(w.redeeming("reset", "bob"))
    assert w.attempt_mail() == 1, "the notice of the change"
    w.ok(c.PasswordResetRequest("bob", "expired", b"sealed", MEMBER, HERE))
    w.wait(2 * HOUR_MS)
    for token in ("withdrawn", "replaced", "invitation", "unused", "reset", "expired"):
        assert w.code(w.redeeming(token, "bob")) == Code.NOT_FOUND
    w.do("set user bob", must_change_password=True)
    w.ok(c.PasswordChange("bob", w.credential("bob"), "changed", HERE))
    assert w.attempt_mail("expired") == 1


def enroll_and_revoke_a_user(w):
    w.ok(c.UserSet("ann", "hash"))
    w.do("set group all", totp_required=True)
    hashes = tuple(f"{number:064x}" for number in range(20))
    login = (MEMBER, w.epoch, "ann", HERE, "password")
    sign_in = w.ok(
        c.UserEnroll(*login, w.credential("ann"), 0, "ticket", 0, "", b"seed", w.now_ms // STEP_MS, hashes[:10])
    )["id"]
    browser = w.ok(c.ProtocolLogin(*login, w.credential("ann"), protocol="https", source=f"sign-in:{sign_in}"))
    w.ok(c.OwnRecoveryCodesSet(browser["session"], hashes[10:]))
    w.ok(c.OwnPasswordSet(browser["session"], w.credential("ann"), "own", "next ticket"))
    w.ok(c.RecoveryCodesDelete("ann"))
    w.ok(c.UserRevoke("ann", ""))


def enroll_gateways(w):
    for name in ("kept", "removed"):
        w.ok(c.GatewayAdd(name, f"{name}.example", 7030, b"member", b"sealed", b"first"))
        w.ok(c.GatewayEnroll(name, b"first", b"certificate"))
    w.ok(c.GatewaySet("kept", "moved.example", 7031))
    w.ok(c.GatewayReset("kept", b"new member", b"sealed", b"second"))
    assert w.code(c.GatewayEnroll("kept", b"first", b"certificate")) == Code.PERMISSION
    w.ok(c.GatewayEnroll("kept", b"second", b"new certificate"))
    w.ok(c.GatewayRemove("removed"))


def order_certificates(w):
    def begin():
        job = AcmeState.read(w.machine.settings).last_job + 1
        w.ok(c.AcmeAssign(job, 1, MEMBER))
        w.ok(
            c.AcmeSave(
                job,
                1,
                b"account key",
                "https://ca.example/account",
                "https://ca.example/order",
                b"key",
                (("files.example", "0" * 64),),
            )
        )
        w.ok(c.AcmeAssign(job, 2, "id-n2"))
        return job, 2

    w.ok(c.AcmeSet(json.dumps({"names": ["files.example"], "directory": "https://ca.example/dir", "key_type": "rsa"})))
    for kind in ("", REFUSED, UNUSABLE):
        w.ok(c.AcmeFailed(*begin(), "error", "advice", kind, HOUR_MS))
        w.wait(DAY_MS)
        w.ok(c.AcmeIssued(*begin(), "chain", w.now_ms, w.now_ms + 90 * DAY_MS))
        w.ok(c.AcmeRenew(is_new_account=kind == REFUSED))
    w.ok(c.AcmeSet(""))


def import_files(w):
    def entry(name, kind, stamp="first", **fields):
        return c.ImportEntry(w.machine.users.get("ann").uid, path(name), kind, 0o750, 1000, 2000, stamp, **fields)

    def file(name, size, **fields):
        return entry(
            name, FILE, str(size), size=size, digest=f"d{size}", has_content=True, manifest=content(size), **fields
        )

    small = file("old/deep/small", 5, stored=bytes(5))
    tree = (
        entry("old", DIRECTORY),
        small,
        file("old/large", 3_000_000, placement=w.placement),
        entry("old/link", LINK, target=b"large"),
    )
    for result in ("new", "unchanged"):
        w.ok(c.ImportStart("/ann/old", "/srv/old", "root"))
        assert {w.ok(command)["result"] for command in tree} == {result}
    assert w.ok(file("old/large", 2_000_000, placement=w.placement))["result"] == "changed"
    w.ok(c.Remove(w.ann, small.path))
    assert [w.ok(replace(small, restores=flag))["result"] for flag in (False, True)] == ["superseded", "new"]
    assert w.code(replace(small, path=path("secret"))) == Code.CONFLICT
    inspected = replace(small, path=path("old/a.csv"))
    accepted = w.rule("scan", on=["inspect"], names="*.csv")
    assert w.ok(replace(inspected, verdict=c.Verdict((), "scan", "bad")))["refused"]
    assert w.ok(replace(inspected, verdict=accepted))["result"] == "new"


def upload_and_discard(w):
    w.do("set user ann", quota_bytes=10_000_000)
    w.rule()
    first, second = (w.begin(w.ann, name)["upload"] for name in ("first", "second"))
    w.ok(c.ReserveSpace(w.ann, first, 100_000))
    w.ok(c.DiscardUpload(w.ann, first))
    w.checkpoint(w.ann, second, BIG)
    w.ok(c.AdminDiscardUpload(second, "root"))
    w.ok(c.NoteSentName(w.ann, path("order.1.csv"), b"order.csv"))
    w.put(w.ann, "order.1.csv")
    opened = w.ok(c.OpenRead(w.ann, path("secret")))
    w.ok(
        c.NoteOverwrite(
            w.ann, w.machine.users.get("ann").home, b"secret", opened["file"], opened["version"], True, b"fingerprint"
        )
    )
    w.put(ftp := ftp_sessions.login(w), "blocks")
    w.ok(c.FinishBlocks(ftp, path("blocks")))


def journal_downloads(w):
    file = w.ok(c.OpenRead(w.ann, path("secret")))
    size = file["size"]
    opened = (w.ann, "ann", HERE, file["file"], file["version"], "/secret", size, file["digest"], w.index, "", w.now_ms)
    w.ok(c.OpenJournalBegin("journal", MEMBER))
    w.ok(
        c.RecordReads(
            MEMBER, ((1, opened),), w.index, (("journal", 64),), ((w.ann, -1, size, size, CLOSED, ((0, size),)),)
        )
    )
    w.ok(c.OpenJournalReplay("journal", ((64, opened), (128, opened))))
    w.ok(c.OpenJournalEnd("journal", "damaged"))


def unpack_an_archive(w):
    w.rule("unpack", names="*.zip")
    w.put(w.ann, "a.zip")
    (event,) = w.machine.events.page(rule="unpack")
    w.ok(c.PushHandOver(event.id, event.turn, event.member, "id-n3"))
    w.ok(
        c.EventEntry(
            event.id, event.turn, "", "unzip 1", "/ann/unpacked", content=content(7), digest="d", placement=w.placement
        )
    )
    assert w.stat("unpacked")["size"] == 7
    w.ok(c.RuleRewind("unpack", w.now_ms - HOUR_MS))


def track_remote_files(w):
    taken = remote("taken")
    lost = remote("lost")
    assert w.ok(c.PullSkip("in", w.job.version, (remote("existing").encode(),)))["files"] == 1
    w.connect()
    for state in (WAITING, READY):
        w.ok(c.PullObserve(*w.attempt_now, state, (taken.encode(), lost.encode())))
    w.take(taken)
    w.ok(c.PullRecognize(*w.attempt_now, (taken.key("bank"),), (remote("taken", mtime=2000).encode(),)))
    w.ok(c.PullLose(*w.attempt_now, (lost.key("bank"),), "gone"))
    assert w.ok(c.PullAcknowledge("in", b"", w.index))["files"] == 1
    w.ok(c.PullRewind("in", w.now_ms - HOUR_MS))


def remove_versions_and_audit_records(w):
    w.policy("/:f", versions=2)
    for size in (1, 2):
        w.put(w.ann, "f/a", size)
    (kept,) = w.machine.retention.trash_store.kept("/:f/a", trash=False, after=0, limit=2)
    w.ok(c.KeptDrop(kept["version"], content(1)))
    pack = draft(w.machine.audit, 4)
    w.ok(c.AuditPack(pack.records, pack.head, pack.root, pack.bloom, content(len(pack.data)), w.placement))
    packed = w.index
    for keeper in (ONE, TWO):
        w.ok(c.ConfigSet(DELETE_AFTER_KEY, str(DAY_MS // 1000), keeper))
    for _ in range(DAY_MS // MAX_GAP_MS + 1):
        w.now_ms += MAX_GAP_MS
        w.apply(c.AuditTick())
    w.ok(c.AuditTick())
    w.ok(c.AuditExpire(packed, ("feature level 13",)))


def apply_a_staged_plan(w):
    (line,) = plans.encode([Change("add", "user", "planned", {})], lambda _: 0)
    w.ok(c.Stage("plan", 0, line + b"\n"))
    w.ok(c.PlanStartStaged("plan", 1, 1))
    w.ok(c.PlanStep("plan"))
    assert w.machine.users.get("planned")


def maintain_backups(w):
    w.ok(c.BackupTargetSet("nas", 0, TargetSettings("/mnt/nas", verify_every_s=86_400).encode(), b"sealed"))
    version = w.index
    for sealed in (b"", b"new"):
        w.ok(c.BackupPassphraseChange("nas", version, sealed))
    w.ok(c.BackupBegin("nas", "run", MEMBER))
    (job,) = w.machine.backups.running()
    w.ok(c.BackupVerified(job.id, job.attempt, w.now_ms + 1))
    w.ok(c.BackupRewind("nas", w.now_ms - HOUR_MS))
    w.ok(c.RestoreOrigin("lost cluster", 5, ("a difference",)))


def rotate_the_ca(w):
    w.ok(
        c.AuthorityRotate(
            "old", "new", "f" * 64, "cross", w.machine.settings.key, b"sealed", w.now_ms, w.now_ms + DAY_MS
        )
    )
    for member in MEMBERS:
        w.ok(c.AuthorityAdopt(member.id, "new"))
    w.ok(c.AuthorityFinish())


LOGS = (
    (invite_and_reset_passwords, mail_links, enroll_and_revoke_a_user),
    (enroll_gateways, order_certificates, rotate_the_ca, maintain_backups, apply_a_staged_plan),
    (journal_downloads, unpack_an_archive, track_remote_files, upload_and_discard, import_files),
    (remove_versions_and_audit_records, use_newer_options, set_every_option),
)


def test_logs_give_the_released_programs_state_and_outcomes(tmp_path):
    worlds = []
    for number, scenarios in enumerate(LOGS):
        worlds.append(w := AtLevel13(tmp_path / f"state{number}"))
        first = len(w.entries)
        for scenario in scenarios:
            scenario(w)
        repeat_at_random(w, first, random.Random(number))
        for command in COMMANDS:  # most of these refer to something that does not exist
            w.apply(FULL[command])
    assert {command for w in worlds for command in w.succeeded} == set(COMMANDS)
    assert_same_replay(RELEASED_0_4, [*worlds, *random_logs(RELEASE_0_4, use_newer_options)], tmp_path)
