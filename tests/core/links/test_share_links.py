"""Share links in the state machine: what visitors can reach, when a link stops, and what is counted."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Attrs, Verdict
from raftmft.core.identity.access.permissions import reader
from raftmft.core.links import downloads, registry, repeats, unlocking
from raftmft.core.links.records import DAY_MS
from raftmft.core.machine.view import StateView
from raftmft.core.outcome import Code, Rejection
from raftmft.core.state import Refuse
from tests.support.core.links_world import BIG, ELSEWHERE, HERE, Linking
from tests.support.core.machine_world import HOUR_MS, content, path
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]


@pytest.fixture(scope="module")
def template():
    return Linking(":memory:")


@pytest.fixture
def w(template):
    return template.copied(":memory:")


# --- creation ------------------------------------------------------------------------------------------------------
def test_a_link_needs_permission_rights_and_valid_terms(w):
    w.limit("drop-box")
    for command, code in (
        (w.creation("out", days=31), Code.INVALID),
        (w.creation("out", days=0), Code.INVALID),
        (w.creation("missing"), Code.NOT_FOUND),
        (w.creation("secret", "request"), Code.INVALID),
        (w.creation("in", "request", max_downloads=1), Code.INVALID),
        (w.creation("f"), Code.PERMISSION),
        (w.creation("out", emails=("a@b\r\nBcc: c@d",)), Code.INVALID),
        (w.creation("out", "x"), Code.PERMISSION),
    ):
        assert w.refused(command) == code, command
    w.link("f", "request")
    w.do("set group all", links="request")
    assert w.refused(w.creation("out")) == Code.PERMISSION


def test_a_user_has_a_limited_number_of_links_and_expired_ones_are_deleted(w, monkeypatch):
    monkeypatch.setattr(registry, "MAX_LINKS_PER_USER", 2)
    short = w.link("out")
    long = w.link("out", days=20)
    assert w.refused(w.creation("out")) == Code.LIMIT
    w.now_ms += 2 * DAY_MS
    w.link("out")
    records = w.machine.share_links.records
    assert records.get(short) is None and f"link {short} expired" in w.outcomes() and records.get(long)
    w.ok(c.ConfigSet("links.max_days", "1"))
    assert w.refused(w.arrival(long)) == Code.NOT_FOUND


def test_a_manager_revokes_only_in_its_groups_and_allows_no_links(w):
    w.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    link = w.link("out")
    actor = "admin token desk"
    w.do("add group sales", managers=["token:desk"])
    assert w.refused(c.ShareLinkRevoke(link, actor=actor)) == Code.NOT_FOUND
    assert w.refused(change("add user eve", actor, groups=["sales"], links="share")) == Code.PERMISSION
    assert w.refused(change("set group sales", actor, links="share")) == Code.PERMISSION
    assert w.refused(c.ShareLinkRevoke(link, w.bob)) == Code.NOT_FOUND


# --- confinement ---------------------------------------------------------------------------------------------------
def test_a_share_shows_only_what_is_published_below_its_path(w):
    for name, target in (("inner", b"sub/b"), ("outer", b"../secret"), ("up", b"/"), ("broken", b"/secret/x")):
        w.ok(c.Symlink(w.ann, path(f"out/{name}"), target))
    w.checkpoint(w.ann, w.begin(w.ann, "out/unfinished")["upload"], 100)
    visitor = w.visit(w.link("out"))
    w.grant("user ann", "all", "g", at="/out/mounted")
    w.put(w.ann, "out/mounted/x")
    assert w.lists(visitor, "out") == [b"a", b"broken", b"inner", b"outer", b"sub", b"up"]
    assert all(w.reads(visitor, name) and w.sees(visitor, name).size == BIG for name in ("out/a", "out/inner"))
    assert w.sees(visitor, "out/outer", follow=False).target == b""
    for name in (
        "",
        "secret",
        "in",
        "out/outer",
        "out/up",
        "out/up/secret",
        "out/broken",
        "out/unfinished",
        "out/mounted",
        "out/mounted/x",
        "out/missing",
    ):
        assert w.sees(visitor, name) == w.lists(visitor, name) == Code.NOT_FOUND, name
        assert not w.reads(visitor, name) and not w.fetch(visitor, name=name), name


@pytest.mark.parametrize("kind", ["share", "request"])
def test_a_visitor_changes_nothing_and_creates_no_credentials(w, kind):
    link = w.link("out", kind)
    visitor = w.visit(link)
    a = path("out/a")
    new = path("out/new")
    target = c.UploadTarget(w.stat("out")["id"], b"new", 0, 0, 0o644, "/out/new", None)
    for command in (
        c.Mkdir(visitor, new),
        c.Remove(visitor, a),
        c.Rmdir(visitor, path("out/sub")),
        c.Rename(visitor, a, new),
        c.SetStat(visitor, a, Attrs(mode=0)),
        c.Symlink(visitor, new, b"/"),
        c.Link(visitor, a, new),
        c.OpenChecksum(visitor, a),
        c.RegisterUpload(visitor, target),
        c.PutFile(visitor, target, content(0), b"", "", Attrs()),
        w.creation("out", session=visitor),
        c.PublishStaged(visitor, target, content(1), w.placement, "", Attrs()),
        c.ShareLinkRevoke(link, visitor),
        c.BeginUpload(visitor, path("secret")),
    ):
        assert w.refused(command) == Code.PERMISSION, command
    assert w.machine.namespace.quota_at(visitor, a).code == Code.PERMISSION
    assert w.apply(c.BeginUpload(visitor, new)).ok == (kind == "request")
    assert w.reads(visitor, "out/a") == (kind == "share")


def test_a_worker_under_a_lease_answers_nothing_for_a_visitor(template, tmp_path):
    w = template.copied(tmp_path / "state")
    visitor = w.visit(w.link("out"))
    view = StateView(w.file)
    assert not isinstance(view.fs.opens.look(w.ann, path("secret")), Rejection)
    assert isinstance(view.fs.opens.look(visitor, path("secret")), Rejection)
    with pytest.raises(Refuse):
        reader(view.state, visitor)
    view.close()


def test_a_login_must_name_a_link_of_its_user_in_both_method_and_source(w):
    link = w.link("out")
    arrival = w.arrival(link)
    assert w.refused(w.arrival(link, user="bob")) == Code.NOT_FOUND
    assert (
        w.refused(
            c.ProtocolLogin(
                *(getattr(arrival, name) for name in ("member", "epoch", "user", "address")),
                "api-key",
                arrival.credential,
                protocol="https",
                source=f"link:{link}",
            )
        )
        == Code.INVALID
    )


STOPS = {
    "revoked": lambda w, link: w.ok(c.ShareLinkRevoke(link, w.ann)),
    "expired": lambda w, link: setattr(w, "now_ms", w.now_ms + DAY_MS),
    "owner disabled": lambda w, link: w.ok(c.UserSet("ann", enabled=False)),
    "owner expired": lambda w, link: w.do("set user ann", expires="2020-01-01T00:00:00Z"),
    "owner re-created": lambda w, link: (
        w.do("remove user ann", force=True),
        w.do("add user ann", groups=["all"]),
        w.limit("all"),
    ),
    "links not allowed": lambda w, link: w.do("set group all", links="request"),
    "HTTPS not allowed": lambda w, link: w.do("set user ann", protocols="sftp"),
    "right lost": lambda w, link: w.limit("list,write"),
    "overwritten": lambda w, link: w.put(w.bob, "f/shared", seed=2),
    "moved": lambda w, link: w.ok(w.move("f/shared", "f/moved")),
    "replaced": lambda w, link: (w.put(w.ann, "f/other"), w.ok(w.move("f/other", "f/shared", replace=True))),
}


@pytest.mark.parametrize("stop", STOPS)
def test_a_link_stops_even_for_a_visitor_who_is_logged_in(w, stop):
    w.put(w.ann, "f/shared")
    link = w.link("f/shared")
    visitor = w.visit(link)
    assert w.reads(visitor, "f/shared")
    STOPS[stop](w, link)
    assert not w.reads(visitor, "f/shared") and isinstance(w.sees(visitor, "f/shared"), Code)
    assert not w.apply(w.arrival(link)).ok


def test_a_folder_that_takes_the_name_of_a_shared_one_is_not_shared(w):
    visitor = w.visit(w.link("out/sub"))
    w.ok(w.move("out/sub", "away"))
    w.ok(w.move("in", "out/sub"))
    assert w.lists(visitor, "out/sub") == w.lists(visitor, "away") == Code.NOT_FOUND


# --- request links -------------------------------------------------------------------------------------------------
def test_a_request_only_adds_files_and_reveals_no_name(w):
    w.rule(on=("upload", "link-used"))
    w.ok(c.Symlink(w.ann, path("in/way"), b"/secret"))
    w.checkpoint(w.ann, w.begin(w.ann, "in/draft.tar.gz")["upload"], 100)
    link = w.link("in", "request")
    long = "ä" * 125 + "a.pdf"
    visitor = w.visit(link)
    assert w.sees(visitor, "in/old.csv") is w.sees(visitor, "in/none") is None
    assert w.lists(visitor, "in") == w.sees(visitor, "secret") == Code.PERMISSION
    for name in ("old.csv", "old.csv", "way", "draft.tar.gz", long, long):
        w.put(visitor, f"in/{name}", 5)
    assert {name.decode() for name in w.names("in")} == {
        "old.csv",
        "old (2).csv",
        "old (3).csv",
        "way",
        "way (2)",
        "draft (2).tar.gz",
        long,
        "ä" * 123 + " (2).pdf",
    }
    assert w.stat("in/old.csv")["size"] == w.stat("secret")["size"] == BIG and w.stat("in/draft.tar.gz")["partial"]
    assert w.events()[:2] == ["upload /ann/in/old (2).csv 5", "link-used /ann/in/old (2).csv 5"]
    for name in ("in/sub/x", "in/x.part", "in"):
        assert w.refused(c.BeginUpload(visitor, path(name))) == Code.PERMISSION


def test_a_name_that_is_taken_during_an_upload_is_not_overwritten(w):
    visitor = w.visit(w.link("in", "request"))
    upload = w.begin(visitor, "in/x")["upload"]
    w.checkpoint(visitor, upload, 3)
    assert w.stat("in/x") == Code.NOT_FOUND
    w.put(w.ann, "in/x", 7)
    w.publish(visitor, upload, 5)
    assert (w.stat("in/x")["size"], w.stat("in/x (2)")["size"]) == (7, 5)


def test_a_request_is_subject_to_the_owners_limits_and_to_inspection(w):
    visitor = w.visit(w.link("in", "request"))

    def publishing(size):
        return c.Publish(visitor, w.begin(visitor, "in/x.csv")["upload"], content(size), w.placement)

    w.do("set user ann", names="*.csv", quota_bytes=4 * BIG + 10)
    assert w.refused(c.BeginUpload(visitor, path("in/x.exe"))) == Code.PERMISSION
    assert w.code(publishing(11)) == Code.QUOTA
    w.rule(on=("inspect",))
    plain = publishing(1)
    assert w.code(plain) == Code.UNINSPECTED and w.machine.inspection.case_of_publish(plain).rules
    assert "refused" in w.ok(
        c.ScreenedPublish(
            visitor, plain.upload, plain.manifest, w.placement, "", Attrs(), 0, False, Verdict(rule="r", reason="virus")
        )
    )
    assert w.names("in") == [b"old.csv"] and not any(outcome.startswith("ok") for outcome in w.outcomes())


# --- downloads -----------------------------------------------------------------------------------------------------
HALF = BIG // 2
REQUESTS = {
    "whole files": ([(None, False), (None, False), ((0, BIG), True)], 3),
    "a resumed download": ([(None, False), ((100, BIG), False), ((100, BIG), False), ((HALF, BIG), True)], 1),
    "segments in any order": ([((HALF, BIG), True), ((10, HALF), True), ((0, 10), True)], 1),
    "a range after a whole file": ([(None, True), ((1, BIG), True)], 2),
    "all but the first byte, twice": ([((1, BIG), True), ((1, BIG), True)], 2),
    "all but the last byte, twice at once": ([((0, BIG - 1), False), ((0, BIG - 1), False)], 2),
    "a small range, again and again": ([((1, 10), False)] * (repeats.MAX_REPEATS + 2), 2),
    "endless interruptions": ([((1, BIG), False)] * (downloads.MAX_UNDELIVERED + 1), 2),
}


@pytest.mark.parametrize("case", REQUESTS)
def test_each_sequence_of_requests_gives_the_expected_download_count(w, case):
    link = w.link("out")
    requests, count = REQUESTS[case]
    sessions = [w.visit(link, HERE, member) for member in ("id-n1", "id-n2")]
    for number, (span, is_delivered) in enumerate(requests):
        assert w.fetch(sessions[number % 2], span, is_delivered=is_delivered)
    assert w.counted(link) == count


def test_the_last_download_can_be_continued_only_by_its_visitor_and_only_for_a_day(w):
    link = w.link("out", days=3, max_downloads=1)
    first = w.visit(link)
    other = w.visit(link, ELSEWHERE)
    assert w.fetch(first, is_delivered=False)
    assert not w.fetch(other, (HALF, BIG)) and not w.fetch(first) and not w.fetch(first, (1, 2), name="out/sub/b")
    assert w.fetch(first, (HALF, BIG), is_delivered=False)
    w.now_ms += 25 * HOUR_MS
    assert not w.fetch(first, (HALF, BIG)) and w.outcomes()[1:] == [f"ok: link {link} download 1 of 1"]


# --- passwords and codes -------------------------------------------------------------------------------------------
def test_guesses_are_limited_for_the_link_and_lead_to_a_ban(w):
    w.ok(c.ConfigSet("guess.ban_after", "5"))
    link = w.link("out", password_hash="$h")
    for is_correct in [True] * 20 + [False] * unlocking.MAX_GUESSES:
        w.ok(c.ShareLinkTry(link))
        w.ok(c.ShareLinkTried(link, "id-n1", HERE, is_correct))
    assert w.refused(c.ShareLinkTry(link)) == Code.LIMIT
    assert [ban.network for ban in w.machine.bans.active()] == ["198.51.100.1/32"]
    w.now_ms += unlocking.GUESS_EVERY_MS
    w.ok(c.ShareLinkTry(link))
    assert w.refused(c.ShareLinkTry(link)) == Code.LIMIT


def test_a_code_works_once_for_its_address_and_expires(w, monkeypatch):
    monkeypatch.setattr(unlocking, "MAX_MAILS", 2)
    link = w.link("out", emails=("a@x", "b@x", "c@x"))

    def issue(email):
        return w.apply(c.ShareLinkCodeIssue(link, "id-n1", HERE, email, f"for {email}")).ok

    def redeem(email, code):
        return w.ok(c.ShareLinkCodeRedeem(link, "id-n2", HERE, email, code))["is_correct"]

    assert [issue(email) for email in ("a@x", "a@x", "z@x", "b@x", "c@x")] == [True, False, False, True, False]
    assert not redeem("b@x", "for a@x") and redeem("a@x", "for a@x")
    assert not redeem("a@x", "for a@x") and not redeem("a@x", "")
    w.now_ms += unlocking.CODE_LIFETIME_MS
    assert not redeem("b@x", "for b@x")
    for _ in range(unlocking.MAX_GUESSES - 1):
        redeem("z@x", "guess")
    assert w.refused(c.ShareLinkCodeRedeem(link, "id-n2", HERE, "a@x", "guess")) == Code.LIMIT
