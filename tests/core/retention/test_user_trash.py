"""What users see of the default trash: deletions but no moves, and nothing that they could not read before."""

import pytest

from raftmft.core import commands as c
from raftmft.core.state import Refuse
from tests.support.core.machine_world import path
from tests.support.core.rules_world import Ruled

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]


class Site(Ruled):
    def items(self, session=None):
        return self.machine.user_trash.trash(session or self.ann, None, 100)[0]

    def deletions(self, session=None):
        return [b"/".join(item.path).decode() for item in self.items(session) if not item.is_replaced]

    def versions(self, name):
        return [item.size for item in self.machine.user_trash.versions(self.ann, path(name))]

    def upload(self, name, *sizes):
        for size in sizes:
            self.put(self.ann, name, size)

    def delete(self, name):
        """bob uploads a file and deletes it."""
        self.put(self.bob, name)
        self.ok(c.Remove(self.bob, path(name)))

    def restorable(self, session):
        """The sizes of all that a user can restore, also by guessing its id."""
        sizes = []
        for version, size in self.machine.catalog.rows("SELECT version, size FROM kept ORDER BY at"):
            try:
                self.machine.user_trash.find(session, version)
            except Refuse:
                continue
            sizes.append(size)
        return sizes


@pytest.fixture(scope="module")
def template():
    """ann and bob may do everything in f and g, but only bob in h."""
    site = Site(":memory:")
    site.do("add folder h")
    site.grant("user bob", "all", "h")
    site.ok(c.Mkdir(site.bob, path("h/d")))
    return site


@pytest.fixture
def site(template):
    return template.copied(":memory:")


@pytest.mark.parametrize("target", ["b", "f/b"])
def test_overwritten_copies_follow_their_file_through_a_move_and_its_deletion(site, target):
    site.upload("a", 1, 2, 3)
    site.ok(site.move("a", target))
    assert site.deletions() == []
    assert site.versions(target) == [2, 1]
    assert {site.machine.user_trash.find(site.ann, item.version).path for item in site.items()} == {path(target)}
    site.ok(c.Remove(site.ann, path(target)))
    assert site.deletions() == [target]
    assert site.versions(target) == [3, 2, 1]


def test_a_file_that_is_deleted_and_uploaded_again_becomes_a_version(site):
    site.delete("f/a")
    site.upload("f/a", 1)
    assert site.deletions() == []
    assert site.versions("f/a") == [10]


def test_a_moved_file_is_restorable_once_it_is_deleted_without_a_trace(site):
    site.ok(c.ConfigSet("trash.default_s", "0"))
    site.policy("/ann", trash_s=3600)
    site.upload("a", 1)
    site.ok(site.move("a", "f/a"))
    assert site.items() == []
    site.ok(c.Remove(site.bob, path("f/a")))
    assert site.deletions() == ["a"]


def test_an_upload_that_a_rule_has_moved_is_no_deletion_even_after_it_is_collected(site):
    site.rule()
    site.upload("a", 1)
    site.act(*site.due(), "move", "/:h/a")
    assert site.restorable(site.ann) == []
    site.ok(c.Remove(site.bob, path("h/a")))
    assert site.restorable(site.ann) == []
    assert site.deletions(site.bob) == ["h/a"]


def test_only_its_sender_sees_an_upload_that_a_rule_has_deleted(site):
    site.rule()
    site.upload("f/a", 1)
    site.act(*site.due(), "delete")
    assert site.restorable(site.ann) == [1]
    assert site.restorable(site.bob) == []


def test_nobody_sees_a_result_that_a_rule_has_deleted(site):
    site.rule(steps=2)
    site.upload("f/a", 1)
    (event,) = site.due()
    site.convert(event, "/:f/decrypted", 2)
    site.act(event, "delete", result=1)
    assert site.kept("/:f", trash=True) == [2]
    assert site.restorable(site.ann) == []


@pytest.mark.parametrize("rights", ["read-only", "pick-up", "drop-box", "drop-box,list"])
def test_a_mere_recipient_or_sender_gets_nothing_from_a_default_trash(site, rights):
    site.limit(rights)
    site.delete("f/withdrawn")
    assert site.restorable(site.ann) == []


def test_a_recipient_sees_a_trash_that_an_administrator_has_set(site):
    site.limit("read-only")
    site.policy("/:f", trash_s=3600)
    site.delete("f/a")
    assert site.deletions() == ["f/a"]


def grant_to_user(site):
    yield
    site.grant("user ann", "all", "h")


def grant_to_group(site):
    yield
    site.grant("group all", "all", "h")


def join_group(site):
    site.do("add group staff")
    site.grant("group staff", "all", "h")
    yield
    site.do("join user ann", group="staff")


def widen_rights(site):
    site.grant("user ann", "drop-box", "h")
    yield
    site.grant("user ann", "all", "h")


def remove_denying_group(site):
    site.grant("user ann", "all", "h")
    site.do("add group outsiders")
    site.grant("group outsiders", "none", "h", path="/d")
    site.do("join user ann", group="outsiders")
    yield
    site.do("remove group outsiders")


@pytest.mark.parametrize("change", [grant_to_user, grant_to_group, join_group, widen_rights, remove_denying_group])
def test_new_access_does_not_include_what_was_deleted_before(site, change):
    steps = change(site)
    next(steps)
    site.delete("h/d/before")
    next(steps, None)
    site.delete("h/d/after")
    assert site.deletions() == ["h/d/after"]
    assert site.restorable(site.ann) == [10]


def test_a_user_who_keeps_access_by_another_grant_keeps_the_trash(site):
    site.delete("f/a")
    site.grant("user ann", "all", at="/moved")
    site.do("remove group all")
    assert site.deletions() == ["moved/a"]


def test_an_item_names_the_topmost_directory_that_is_missing(site):
    site.ok(c.Mkdir(site.ann, path("f/d/e")))
    site.delete("f/d/e/a")
    missing = [site.items()[0].deleted_directory]
    for directory in ("f/d/e", "f/d"):
        site.ok(c.Rmdir(site.ann, path(directory)))
        missing.append(site.items()[0].deleted_directory)
    assert missing == [(), path("f/d/e"), path("f/d")]


def test_the_terms_of_a_default_trash_say_that_it_can_end_early(site):
    assert site.machine.user_trash.terms(site.ann, path("f")).has_size_limit
