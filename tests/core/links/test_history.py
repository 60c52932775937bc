"""The record of a link is complete, outlives the link, and is shown only to those who may see it."""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import RELEASE_0_4
from raftmft.core.links import contents, registry, uses
from raftmft.core.links.history import KEEP_DAYS
from raftmft.core.links.records import DAY_MS
from raftmft.features.share_links import history
from tests.support.core.links_world import BIG, Linking
from tests.support.core.machine_world import path

pytestmark = pytest.mark.slow

EVE = "eve@example.org"
JOE = "joe@example.org"


@pytest.fixture(scope="module")
def template():
    return Linking(":memory:")


@pytest.fixture
def w(template):
    return template.copied(":memory:")


def record(w, link, later_ms=0):
    return w.machine.share_links.history.get(link, w.now_ms + later_ms)


def activity(w, link, page=1):
    return w.machine.share_links.uses.activity(record(w, link).link, page)


def ending(w, session, name, received=BIG):
    """Opens a file, and returns the command that ends its download."""
    opened = w.ok(c.OpenRead(session, path(name)))["open"]
    return c.ReadReport(((session, opened, received, BIG, "closed", ((0, received),)),))


@pytest.mark.parametrize("reason", ["expired", "revoked", "owner_removed"])
def test_the_record_has_late_downloads_but_no_incomplete_ones_and_no_hashes(w, reason):
    link = w.send("out", EVE, JOE, password_hash="hash of the password", message="Hello", notifies=True)
    reports = [
        ending(w, w.visit(link, visitor=who, email=who), "out/sub/b", size) for who, size in ((EVE, BIG), (JOE, 5))
    ]
    w.now_ms += DAY_MS * (reason == "expired")
    w.ok({"expired": c.NoOp(), "revoked": c.ShareLinkRevoke(link, w.ann), "owner_removed": c.UserRemove("ann")}[reason])
    for report in reports:
        w.ok(report)
    kept = record(w, link)
    files, used, _ = activity(w, link)
    assert (kept.reason, kept.link.details.message) == (reason, "Hello")
    assert files == ([("a", BIG), ("sub/b", BIG)], 2, False)
    assert [(use.email, use.path) for use in used] == [(EVE, "sub/b")]
    assert [one.files for one in w.machine.share_links.records.recipients(link)] == [1, 0]
    assert "hash " not in str([rows for table, rows in w.state()[0].items() if "link" in table])


def test_a_link_has_ended_before_the_sweep_finds_it(w):
    link = w.send("out", EVE)
    before = record(w, link, DAY_MS)
    w.wait(2 * DAY_MS)
    assert before.reason == "expired" and before[1:] == record(w, link)[1:]


def test_many_downloads_evict_neither_other_recipients_nor_first_downloads_from_the_history(w, monkeypatch):
    monkeypatch.setattr(uses, "MAX_USES", 3)
    link = w.send("out", EVE, JOE)
    for who, name in [(JOE, "a"), (EVE, "sub/b"), *[(EVE, "a")] * 9]:
        w.ok(ending(w, w.visit(link, email=who), f"out/{name}"))
    first = activity(w, link)
    second = activity(w, link, 2)
    assert ([use.email for use in first.uses], first.has_more) == ([EVE, EVE, JOE], True)
    assert ([use.path for use in second.uses], second.has_more) == (["a", "a", "sub/b"], False)


def test_the_record_lists_the_shared_files_and_flags_a_truncated_list(w, monkeypatch):
    w.put(w.ann, "f/mounted")
    assert activity(w, w.send("out", names=["sub"])).files == ([("sub/b", BIG)], 1, False)
    assert list(dict(activity(w, w.link("")).files.listed)) == ["in/old.csv", "out/a", "out/sub/b", "secret"]
    monkeypatch.setattr(contents, "PAGE_FILES", 1)
    assert activity(w, w.link("out"), 2).files == ([("sub/b", BIG)], 2, False)
    monkeypatch.setattr(registry, "MAX_SHARED_ENTRIES", 2)
    assert activity(w, w.link("out")).files == ([("a", BIG)], 1, True)


def test_a_record_is_deleted_after_its_period_unless_it_has_content_or_a_hold_exists(w):
    draft = w.ok(c.DraftCreate(w.ann, "request"))["id"]
    stored = w.send(f".raftmft-sendings/{draft}", kind="request")
    plain = w.send("out", EVE)
    w.put(w.visit(stored), f".raftmft-sendings/{draft}/received")
    w.wait(DAY_MS)
    w.wait((KEEP_DAYS - 1) * DAY_MS)
    w.ok(c.HoldAdd("case", "/:f"))
    w.wait(2 * DAY_MS)
    assert record(w, plain)
    w.machine._db.execute("DELETE FROM holds")
    w.wait(DAY_MS)
    assert record(w, stored) and not record(w, plain)
    assert not any(row[0] == plain for table, rows in w.state()[0].items() if "link" in table for row in rows)


def test_a_clock_jump_deletes_no_record(w):
    w.ok(c.ShareLinkRevoke(link := w.link("out"), w.ann))
    w.wait(3 * KEEP_DAYS * DAY_MS)
    w.wait(DAY_MS)
    assert record(w, link)


def test_a_link_of_level_13_gets_a_record_only_if_it_ends_after_the_upgrade():
    class Older(Linking):
        def rise(self, level=None):
            super().rise(RELEASE_0_4)

    w = Older(":memory:")
    early = w.send("out", EVE)
    late = w.send("out", EVE, names=["sub"])
    w.ok(ending(w, w.visit(late, email=EVE), "out/sub/b"))
    w.ok(c.ShareLinkRevoke(early, w.ann))
    before = activity(w, late)
    Linking.rise(w)
    w.wait(DAY_MS)
    w.ok(c.Remove(w.login("ann"), path("out/sub/b")))
    assert not record(w, early) and record(w, late).reason == "expired"
    assert activity(w, late) == before and before.files.listed == [("sub/b", BIG)] and before.uses


@pytest.mark.parametrize("bound", ["MAX_EXAMINED", "MAX_TERMS", "PAGE_LINKS"])
async def test_the_pages_of_a_search_have_each_match_once(w, monkeypatch, bound):
    monkeypatch.setattr(history, bound, 1)
    w.put(w.ann, "out/sub/Größe.pdf")
    links = [w.send("out", EVE), w.send("secret", JOE), w.send("out", JOE)]
    w.ok(c.ShareLinkRevoke(links[0], w.ann))
    for text, expected in (("GRÖSSE", links[::-2]), ("*.pdf", links[::-2]), ("joe@", links[:0:-1]), ("other", [])):
        found = []
        before = 0
        while before is not None:
            page, before = await history.search(w.machine, bool, "ann", text, before, history.PAGE_LINKS)
            found += [one.link.id for one in page]
        assert found == expected


def test_the_audit_record_of_a_new_link_has_all_its_addresses(w):
    addresses = tuple(f"{number:064}@{('d' * 60 + '.') * 3}org" for number in range(registry.MAX_EMAILS))
    w.send("out", *addresses, emails=addresses, names=["a"])
    (created,) = (outcome for outcome in w.outcomes() if " created: " in outcome)
    assert created.endswith(f"1 entry selected, sent to {' '.join(addresses)}")
