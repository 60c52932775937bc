"""What the state machine decides for the file API: preconditions, descriptions, archives, and a user's own trash."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.identity.access.rights import words_of
from raftmft.core.outcome import Code
from raftmft.core.retention import user_trash
from raftmft.core.retention.kept_items import RetentionTerms
from raftmft.core.state import Refuse
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]

ABSENT = c.Precondition(must_be_absent=True)


@pytest.fixture
def w(r):
    return r


def matching(version):
    return c.Precondition(must_exist=True, one_of=(version,))


def conditional(w, name, condition, verdict=None):
    """Begins an upload, and returns the command that publishes it."""
    upload = w.begin(w.ann, name, truncate=True)["upload"]
    return c.ConditionalPublish(w.ann, upload, content(7), w.placement, "d", c.Attrs(), verdict, path(name), condition)


def code_of(query, *arguments):
    with pytest.raises(Refuse) as caught:
        query(*arguments)
    return caught.value.rejection.code


def deleted(w, name, size=10, session=None):
    version = w.put(session or w.ann, name, size)["version"]
    w.ok(c.Remove(session or w.ann, path(name)))
    return version


def trash(w, session, limit=100):
    paths = []
    after = None
    while True:
        items, after = w.machine.user_trash.trash(session, after, limit)
        paths += [b"/".join(item.path).decode() for item in items]
        if after is None:
            return paths


# --- preconditions -----------------------------------------------------------------------------------------------
def test_a_precondition_is_decided_at_the_publication(w):
    first = conditional(w, "f/a", ABSENT)
    second = conditional(w, "f/a", ABSENT)
    version = w.ok(second)["version"]
    assert w.refused(first) == Code.CONFLICT
    first = conditional(w, "f/a", matching(version))
    second = conditional(w, "f/a", matching(version))
    newer = w.ok(first)["version"]
    assert w.refused(second) == w.refused(c.ConditionalRemove(w.ann, path("f/a"), matching(version))) == Code.CONFLICT
    w.ok(c.ConditionalRemove(w.ann, path("f/a"), matching(newer)))
    assert w.refused(conditional(w, "f/a", c.Precondition(must_exist=True))) == Code.CONFLICT


def test_a_conditional_upload_does_not_follow_a_rename_to_another_file(w):
    w.put(w.ann, "f/a")
    overwrite = conditional(w, "f/a", ABSENT)
    new = conditional(w, "f/d/b", ABSENT)
    w.ok(w.move("f/a", "f/moved"))
    w.ok(w.move("f/d", "f/e"))
    w.ok(c.Mkdir(w.ann, path("f/d")))
    w.put(w.ann, "f/e/b")
    assert w.refused(overwrite) == w.refused(new) == Code.CONFLICT


def test_a_precondition_reveals_nothing_without_the_right(w):
    version = w.put(w.bob, "f/a")["version"]
    w.limit("drop-box")
    assert {w.refused(c.ConditionalRemove(w.ann, path("f/a"), matching(guess))) for guess in (version, 1)} == {
        Code.PERMISSION
    }
    w.machine.descriptions.check_upload(w.ann, path("f/a"), 1, ABSENT)


def test_a_conditional_upload_is_inspected_and_a_pending_one_excludes_the_next(w):
    good = w.rule(on=["inspect"])
    assert w.refused(conditional(w, "f/a", ABSENT)) == Code.UNINSPECTED
    assert "version" in w.ok(conditional(w, "f/a", ABSENT, good))
    w.rule(on=["inspect"], hold=True)
    first, second = (conditional(w, "f/b", ABSENT, Verdict()) for _ in range(2))
    assert (w.ok(first), w.refused(second)) == ({}, Code.CONFLICT)


# --- descriptions ------------------------------------------------------------------------------------------------
def test_a_partial_upload_is_neither_described_nor_readable_as_a_file(w):
    upload = w.begin(w.ann, "a")["upload"]
    w.checkpoint(w.ann, upload, 5)
    w.ok(c.EndUpload(w.ann, upload))
    assert w.stat("a")["size"] == 5 and w.machine.descriptions.describe(w.ann, path("a")).entry is None
    assert code_of(w.machine.descriptions.for_reading, w.ann, path("a")) == Code.NOT_FOUND


def test_a_description_shows_the_effective_rights(w):
    def rights(name):
        return words_of(w.machine.descriptions.describe(w.ann, path(name)).rights)

    w.limit("drop-box")
    assert rights("f") == ["write", "mkdir"]
    w.grant("user ann", "read-only", path="/d")
    assert rights("f") == ["list", "write", "mkdir"], "the way to a grant can be listed"
    w.do("set user ann", read_only=True)
    assert rights("") == ["list", "read"]


def test_the_space_for_an_upload_includes_what_it_replaces(w):
    w.do("set folder f", quota_bytes=100)
    w.put(w.ann, "f/a", 60)
    check = w.machine.descriptions.check_upload
    for name, largest in (("f/a", 100), ("f/b", 40)):
        check(w.ann, path(name), largest, None)
        assert code_of(check, w.ann, path(name), largest + 1, None) == Code.QUOTA


# --- archives ----------------------------------------------------------------------------------------------------
def test_only_a_delivered_archive_completes_the_downloads_of_unchanged_readable_files(w):
    w.rule(on=["download"])
    files = []
    for name in ("f/a", "f/changed", "g/revoked"):
        w.put(w.bob, name)
        opened = w.ok(c.OpenRead(w.ann, path(name)))
        w.ok(c.ReadReport(((w.ann, opened["open"], 10, 10, "archived", ((0, 10),)),)))
        files.append(c.ArchivedFile(path(name), opened["file"], opened["version"], 10, ""))
    w.ok(c.ArchiveEnded(w.ann, tuple(files), False))
    assert w.events() == []
    w.put(w.bob, "f/changed")
    w.grant("user ann", "drop-box", "g")
    w.ok(c.ArchiveEnded(w.ann, tuple(files), True))
    assert {event.facts["file"]: bool(event.file) for event in w.machine.events.page(rule="r")} == {
        "/:f/a": True,
        "/:f/changed": False,
        "/:g/revoked": False,
    }


# --- the trash ---------------------------------------------------------------------------------------------------
def test_the_trash_shows_what_the_user_may_list_and_read_now(w, monkeypatch):
    monkeypatch.setattr(user_trash, "MAX_SCANNED", 2)
    for tree in ("/:f", "/:g", "/bob"):
        w.policy(tree, trash_s=3600)
    versions = {name: deleted(w, name, session=w.bob) for name in ("f/a", "g/b", "f/d/c", "g/e", "own")}
    assert trash(w, w.ann) == trash(w, w.ann, 1) == ["g/e", "f/d/c", "g/b", "f/a"]
    w.grant("user ann", "none", path="/d")
    for rights in ("drop-box", "drop-box,list", "read"):
        w.grant("user ann", rights, "g")
        assert trash(w, w.ann) == ["f/a"]
    upload = w.begin(w.ann, "loot")["upload"]
    for name in ("f/d/c", "g/b", "own"):
        assert w.refused(c.CopyKept(w.ann, upload, versions[name], content(10))) == Code.NOT_FOUND


def test_retention_terms_depend_on_the_mount_and_on_the_rights_below_the_path(w):
    def terms(name):
        return w.machine.user_trash.terms(w.ann, path(name))

    w.switch_off_trash()
    w.put(w.ann, "f/a")
    w.policy("/:f", trash_s=86_400, max_kept_bytes=1 << 30)
    w.policy("/:g", versions=2)
    assert terms("") == RetentionTerms()
    assert terms("f/d") == RetentionTerms(86_400, has_size_limit=True, can_restore=True, has_versions=True)
    assert terms("g").trash_seconds == 3600, "versions imply a short trash"
    w.grant("user ann", "pick-up", path="/d")
    assert [terms(name).can_restore for name in ("f", "f/d", "f/a", "g")] == [False, False, True, True]
    w.grant("user ann", "none", "g")
    assert terms("g") == RetentionTerms()


def test_a_user_has_a_trash_while_files_can_appear_in_it_or_are_still_there(w):
    has_trash = w.machine.user_trash.has_trash
    assert has_trash("ann")
    w.do("set user ann", read_only=True)
    assert not has_trash("ann")
    w.do("set user ann", read_only=False)
    w.switch_off_trash()
    assert not has_trash("ann")
    w.policy(trash_s=60)
    assert has_trash("ann")
    w.limit("drop-box")
    assert not has_trash("ann") and has_trash("bob")

    w.put(w.bob, "g/old")
    w.wait(120)
    w.policy("/:g", expire_s=60)  # what a new policy expires stays restorable, even without a trash
    assert trash(w, w.ann) == ["g/old"] and has_trash("ann")
    w.grant("user ann", "none", "g", path="/old")
    assert not has_trash("ann")


def test_a_subdirectory_shows_only_its_own_trash_and_versions(w):
    w.do("add folder h")
    w.policy("/:h", trash_s=3600, versions=3)
    w.do("grant user ann", folder="h", at="/mine", path="/", rights="all", subdirectory="/{user}")
    w.grant("user bob", "all", "h")
    for name in ("h/ann", "h/anna"):
        w.apply(c.Mkdir(w.bob, path(name)))
        deleted(w, f"{name}/gone", session=w.bob)
    assert trash(w, w.ann) == ["mine/gone"]
    foreign = w.put(w.bob, "h/anna/a", 1)["version"]
    w.put(w.bob, "h/anna/a", 2)
    w.ok(w.move("h/anna/a", "h/ann/a", w.bob))
    own = w.stat("mine/a")["version"]
    w.put(w.ann, "mine/a", 3)
    assert [item.version for item in w.machine.user_trash.versions(w.ann, path("mine/a"))] == [own]
    assert code_of(w.machine.user_trash.find, w.ann, foreign) == Code.NOT_FOUND
    w.ok(w.move("h/ann/a", "h/anna/a", w.bob))
    assert code_of(w.machine.user_trash.find, w.ann, own) == Code.NOT_FOUND


def test_a_restore_keeps_its_content_beyond_the_purge(w):
    w.policy(trash_s=60)
    version = deleted(w, "f/a", 33)
    (item,), _ = w.machine.user_trash.trash(w.ann, None, 10)
    assert item.expires_ms == w.now_ms + 60_000
    upload = w.begin(w.ann, "f/a")["upload"]
    assert w.refused(c.CopyKept(w.ann, upload, version, content(33, seed=2))) == Code.CONFLICT
    w.ok(c.CopyKept(w.ann, upload, version, content(33)))
    assert (w.last()["user"], w.last()["path"]) == ("ann", "/f/a")
    w.wait(120)
    assert trash(w, w.ann) == [] and content(33) in [one for page in all_contents(w.machine._db) for _, one in page]


def test_the_trash_hides_a_file_that_was_uploaded_again_with_the_same_content(w):
    w.policy(trash_s=3600)
    deleted(w, "f/a", 33)
    w.put(w.ann, "f/a", 33)
    assert trash(w, w.ann) == []
    w.put(w.ann, "f/a", 34)
    assert {item.is_name_taken for item in w.machine.user_trash.trash(w.ann, None, 10)[0]} == {True}


def test_a_legal_hold_blocks_a_version_restore_and_a_conditional_removal(w):
    w.policy(versions=2)
    old = w.put(w.ann, "f/a", 1)["version"]
    current = w.put(w.ann, "f/a", 2)["version"]
    upload = w.begin(w.ann, "f/a", truncate=True)["upload"]
    w.ok(c.CopyKept(w.ann, upload, old, content(1)))
    w.ok(c.HoldAdd("case", "/:f/a"))
    w.denied(c.Publish(w.ann, upload, content(1), w.placement))
    w.denied(c.ConditionalRemove(w.ann, path("f/a"), matching(current)))
