"""Links that are mailed to recipients, limited to some files or to a size, and reported to their owner."""

import pytest

from raftmft.core import commands as c
from raftmft.core.links import notices, uses
from raftmft.core.links.records import DAY_MS
from raftmft.core.mail.limits import HOUR_MS
from raftmft.core.mail.outbox import message_of
from raftmft.core.outcome import Code
from raftmft.core.rules.store import MAIL
from raftmft.features.mail.letter import Draft
from raftmft.features.mail.templates import TEMPLATES
from tests.support.core import inspections
from tests.support.core.links_world import BIG, Linking
from tests.support.core.machine_world import content, path

EVE, JOE, ANN = "eve@example.org", "joe@example.org", "ann@example.com"


@pytest.fixture(scope="module")
def template():
    w = Linking(":memory:")
    w.do("set user ann", display_name="Ann Lee", email=ANN)
    w.put(w.ann, "out/c", 7)
    return w


@pytest.fixture
def w(template):
    return template.copied(":memory:")


def waiting(w, to=None):
    """The events of the waiting messages, oldest first."""
    return [event for event in w.machine.events.page(state="waiting", rule=MAIL)[::-1]
            if to in (None, message_of(event).to)]


def letter(event):
    message = message_of(event)
    return TEMPLATES[message.template](Draft(message.values, "TOKEN", message.expires_ms, "Site"))


def download(w, session, name, received=BIG):
    opened = w.ok(c.OpenRead(session, path(name)))["open"]
    w.ok(c.ReadReport(((session, opened, received, BIG, "closed", ((0, received),)),)))


def used(w, link):
    return [(use.email or use.name, use.path) for use in w.machine.share_links.uses.of(link)][::-1]


def problem(w, link):
    records = w.machine.share_links.records
    return records.problem(records.get(link))


# --- selections ----------------------------------------------------------------------------------------------------
def test_a_selection_shows_only_its_entries_as_they_were_selected(w):
    w.ok(c.Symlink(w.ann, path("out/sub/way"), b"../c"))
    link = w.send("out", names=["a", "sub"])
    visitor = w.visit(link)
    assert (w.lists(visitor, "out"), w.lists(visitor, "out", limit=1)) == ([b"a", b"sub"], [b"a"])
    assert [w.reads(visitor, name) for name in ("out/a", "out/sub/b", "out/c", "out/sub/way")] == [
        True, True, False, False]
    assert w.sees(visitor, "out/c") == Code.NOT_FOUND

    w.put(w.ann, "out/a", 5)
    assert (w.lists(visitor, "out"), w.reads(visitor, "out/a"), problem(w, link)) == ([b"sub"], False, "")
    w.ok(w.move("out/sub", "sub"))
    w.ok(c.Mkdir(w.ann, path("out/sub")))
    assert problem(w, link) == "the files were moved, deleted or overwritten"


def test_an_empty_file_can_be_sent_at_once(w):
    w.put(w.ann, "out/empty", 0)
    assert w.lists(w.visit(w.send("out", names=["empty"])), "out") == [b"empty"]


def test_entries_that_cannot_be_shared_are_refused_before_any_mail_is_queued(w):
    w.put(w.ann, "out/draft.part", 5)
    w.ok(c.Symlink(w.ann, path("out/way"), b"../secret"))
    inspections.rule(w, hold=True)
    inspections.hold(w, "out/held")
    codes = [w.refused(w.sending("out", EVE, names=["a", name]))
             for name in ("gone", "draft.part", "way", "held", "..")]
    assert codes == [Code.NOT_FOUND, Code.INVALID, Code.INVALID, Code.BUSY, Code.BAD_NAME]
    assert [w.refused(w.sending("", names=["f"])), w.refused(w.sending("out/a", names=["a"]))] == [Code.INVALID] * 2


# --- recipients ----------------------------------------------------------------------------------------------------
def test_each_recipient_gets_a_message_that_names_the_sender_and_the_files(w):
    w.send("out", EVE, JOE, names=["a", "c"], message="Hello")
    assert [message_of(event).to for event in waiting(w)] == [EVE, JOE]
    sent = letter(waiting(w)[0])
    assert (sent.subject, sent.reply_to, sent.quote) == ("Ann Lee has sent you 2 files", ANN, "Hello")
    assert (sent.items, sent.button.path) == (["a (1.0 MiB)", "c (7 B)"], "/s/TOKEN")


def test_the_owner_sees_who_has_received_which_file_completely(w):
    link = w.send("out", EVE, JOE)
    eve, joe = w.visit(link, visitor="e", email=EVE), w.visit(link, visitor="j", email=JOE)
    download(w, joe, "out/a", received=5)
    download(w, w.ann, "out/a")
    download(w, eve, "out/sub/b")
    archived = c.ArchivedFile(id=0, version=0, path=path("out/c"), size=7, digest="")
    for session, is_delivered in ((joe, False), (eve, True)):
        w.ok(c.ArchiveEnded(session, (archived,), is_delivered))
    assert used(w, link) == [(EVE, "sub/b"), (EVE, "c")]
    assert [one.files for one in w.machine.share_links.records.recipients(link)] == [2, 0]
    assert not waiting(w, ANN)


def test_only_the_latest_uses_are_kept(w, monkeypatch):
    monkeypatch.setattr(uses, "MAX_USES", 2)
    link = w.link("in", "request")
    for name in "xyz":
        w.put(w.visit(link, name="Eve"), f"in/{name}")
    assert used(w, link) == [("Eve", "y"), ("Eve", "z")]


def test_a_withdrawn_recipient_is_locked_out_and_gets_no_mail(w):
    link = w.send("in", EVE, JOE, kind="request")
    eve, joe = w.visit(link, visitor="e", email=EVE), w.visit(link, visitor="j", email=JOE)
    for session in (eve, joe):
        w.ok(w.resumable(session, "in/x"))
    assert w.refused(c.ShareLinkWithdraw(link, EVE, w.bob)) == w.refused(c.ShareLinkWithdraw(link, ANN, w.ann))
    assert w.ok(c.ShareLinkWithdraw(link, EVE, w.ann))["sessions"] == [eve]
    assert w.machine._db.execute("SELECT session FROM resumable").fetchall() == [(joe,)]
    assert w.refused(c.BeginUpload(w.visit(link, email=EVE), path("in/y"))) == Code.NOT_FOUND
    w.put(joe, "in/y")
    assert [message_of(event).to for event in waiting(w)] == [JOE]

    w.ok(c.ShareLinkRevoke(link, w.ann))
    assert not waiting(w) and not any(w.state()[0][f"link_{name}"] for name in ("details", "recipients", "uses"))


def test_the_owner_learns_of_a_message_that_cannot_be_delivered(w):
    link = w.send("out/a", EVE, JOE)
    for event, error in zip(waiting(w), ("550 unknown", ""), strict=True):
        w.ok(c.EventAttempt(event.id, event.turn, error))
    assert [one.state for one in w.machine.share_links.records.recipients(link)] == ["failed", "sent"]
    assert [letter(event).subject for event in waiting(w, ANN)] == [f"The message to {EVE} could not be delivered"]


def test_mail_is_limited_for_each_user_and_each_mailbox(w):
    w.ok(c.ConfigSet("mail.per_user", "4"))
    w.ok(c.ConfigSet("mail.per_address", "2"))
    w.send("out", EVE, "eve+1@example.org")
    assert w.refused(w.sending("out", JOE, "eve+2@example.org")) == Code.LIMIT
    w.wait(HOUR_MS)
    assert w.refused(w.sending("out", EVE, JOE, ANN)) == Code.LIMIT
    w.send("out", EVE, JOE)
    assert w.refused(w.sending("out", ANN)) == Code.LIMIT
    w.wait(DAY_MS // 4)
    w.send("out", ANN)


@pytest.mark.parametrize("terms", [
    {"to": ["eve@example.org\r\nBcc: x@example.org"]}, {"to": [f"{number}@example.org" for number in range(21)]},
    {"to": [EVE], "emails": (JOE,)}, {"message": "x" * 2001}, {"max_bytes": 1}])
def test_invalid_details_are_refused(w, terms):
    terms = dict(terms)
    assert w.refused(w.sending("out", *terms.pop("to", ()), **terms)) == Code.INVALID


def test_a_paused_cluster_mails_no_link(w):
    w.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    assert w.refused(w.sending("out", EVE)) == Code.CONFLICT


# --- requests ------------------------------------------------------------------------------------------------------
def test_the_size_limit_applies_to_all_uploads_together(w):
    link = w.send("in", kind="request", max_bytes=25)
    visitor = w.visit(link, name='Eve" by x', email=EVE)
    first, second = (w.begin(visitor, name) for name in ("in/x", "in/y"))
    w.publish(visitor, first["upload"], 20)
    assert w.outcomes()[-1] == f'ok: link {link} upload from "Eve\' by x" by {EVE}'
    assert w.refused(c.Publish(visitor, second["upload"], content(6), w.placement)) == Code.LIMIT
    assert w.refused(w.resumable(visitor, "in/z")) == Code.LIMIT
    assert (first["most"], w.begin(visitor, "in/z")["most"]) == (25, 5)
    w.publish(visitor, second["upload"], 5)
    assert w.refused(c.BeginUpload(visitor, path("in/more"))) == Code.LIMIT


def test_unfinished_uploads_cannot_fill_the_quota_beyond_the_size_limit(w):
    visitor = w.visit(w.send("in", kind="request", max_bytes=10))
    writers = [w.ok(w.resumable(visitor, "in/x", has_content=True))["upload"] for _ in range(3)]
    assert [w.apply(c.Checkpoint(visitor, one, content(9), w.placement)).ok for one in writers] == [True, True, False]


def test_uploads_are_reported_in_few_messages(w):
    visitor = w.visit(w.send("in", kind="request", notifies=True), name="Eve")
    for name in "xy":
        w.put(visitor, f"in/{name}")
    w.wait(notices.FIRST_AFTER_MS)
    for number in range(notices.MAX_LISTED + 2):
        w.put(visitor, f"in/{number}")
    first, second = waiting(w, ANN)
    assert (letter(first).subject, letter(first).items[1:]) == ("Eve sent you 2 files", ["Eve sent you y"])
    assert (letter(second).subject, letter(second).items[-1]) == ("22 files have arrived", "and 2 more")
    assert second.due_ms - first.due_ms == notices.NEXT_AFTER_MS


def test_a_notice_is_delayed_at_the_limit_of_its_address(w):
    w.ok(c.ConfigSet("mail.per_address", "1"))
    for _ in range(2):
        w.put(w.visit(w.send("in", kind="request", notifies=True)), "in/x")
    assert [event.due_ms - w.now_ms for event in waiting(w, ANN)] == [notices.FIRST_AFTER_MS, HOUR_MS]


# --- required protection -------------------------------------------------------------------------------------------
@pytest.mark.parametrize(("required", "allowed"), [
    ("password", [False, True, False]), ("code", [False, False, True]), ("password-or-code", [False, True, True])])
def test_a_group_can_require_protection_also_of_existing_links(w, required, allowed):
    variants = [{}, {"password_hash": "$h"}, {"emails": (EVE,)}]
    links = [w.link("out", **terms) for terms in variants]
    w.do("set group all", link_protection=required)
    assert [not problem(w, link) for link in links] == allowed
    assert [w.apply(w.sending("out", EVE, **terms)).ok for terms in variants] == allowed
