"""A granted subdirectory exists from the moment of the grant or membership, and no file takes its place."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6
from raftmft.core.identity.subdirectories import MAX_CREATED_AT_ONCE
from raftmft.core.outcome import Code
from raftmft.features.accounts.missing_directories import MissingDirectories, complete
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.machine_world import World, path
from tests.support.core.renames import renaming
from tests.support.core.tenant_world import GRANT, change

pytestmark = pytest.mark.slow


class Office(World):
    """clerk sees the whole folder t, and the group partners has a directory for each member. It is its own epoch."""

    def __init__(self, file, level=RELEASE_0_6):
        super().__init__(file)
        self.rise(level)
        for words in ("add folder t", "add group partners", "add user clerk"):
            self.do(words)
        self.do("grant user clerk", folder="t", at="/t", path="/", rights="all")
        self.do("grant group partners", **GRANT)
        self.clerk = self.login("clerk")

    def do(self, words, **fields):
        return self.ok(change(words, **fields))

    def directories(self, place="t/partners"):
        entries = self.machine.namespace.list("clerk", path(place))
        return [one["name"].decode() for one in entries if one["kind"] == "dir"]

    async def value(self, command):
        return value_of(self.apply(command))

    async def examine(self, is_leader=True):
        """Runs a round of the background task, and returns the entries of the status."""
        missing = MissingDirectories(ReplicatedState(self.machine), self, lambda: is_leader)
        await missing.task().run()
        return [entry.text for entry in missing.attention()]


@pytest.fixture
def office(tmp_path):
    office = Office(tmp_path / "state")
    yield office
    office.machine.close()


@pytest.mark.parametrize(
    "changes",
    [
        {"add user acme": {"groups": ["partners"]}},
        {"add user acme": {"grants": [GRANT]}},
        {"add user acme": {}, "grant user acme": GRANT},
        {"add user acme": {}, "grant user acme": GRANT | {"subdirectory": "/partners/acme"}},
        {"add user acme": {}, "join user acme": {"group": "partners"}},
        {"add user acme": {}, "set user acme": {"groups": ["partners"]}},
        {"add group new": {}, "add user acme": {"groups": ["new"]}, "grant group new": GRANT},
        {"add group new": {}, "add user acme": {"groups": ["new"]}, "set group new": {"grants": [GRANT]}},
    ],
)
def test_a_grant_or_membership_creates_the_directory(office, changes):
    for words, fields in changes.items():
        office.do(words, **fields)
    assert office.directories() == ["acme"]
    assert office.last()["target"] == "directory /:t/partners/acme created for a grant"
    office.do("remove folder t")


def test_neither_a_legal_hold_nor_the_limit_of_directories_prevents_the_directory(office):
    office.do("set folder t", max_directories=1)
    for name in ("a", "b"):
        office.ok(c.AdminTokenAdd(name=name, token_hash=name * 64, role="admin"))
    office.ok(c.KeepersSet(("token:a", "token:b")))
    office.ok(c.HoldAdd("case", "/:t", "why", "root"))
    office.do("add user acme", groups=["partners"])
    assert office.directories() == ["acme"]


async def test_a_grant_to_a_large_group_is_completed_in_further_entries(office):
    names = [f"u{number:03}" for number in range(2 * MAX_CREATED_AT_ONCE + 1)]
    office.do("add group large")
    for name in names:
        office.do(f"add user {name}", groups=["large"])
    office.do("grant group large", **GRANT)
    assert office.directories() == names[:MAX_CREATED_AT_ONCE]
    assert office.refused(c.BeginUpload(office.clerk, path(f"t/partners/{names[-1]}"))) == Code.IS_A_DIRECTORY
    assert await complete(office.machine, office, "group", ["large"]) == []
    assert office.directories() == names


async def test_after_an_upgrade_the_leader_creates_the_directories_and_reports_files_in_their_place(tmp_path):
    office = Office(tmp_path / "state", RELEASE_0_5)
    for name in ("acme", "globex"):
        office.do(f"add user {name}", groups=["partners"])
    office.ok(c.Mkdir(office.clerk, path("t/partners")))
    office.put(office.clerk, "t/partners/acme")
    assert office.directories() == []
    office.rise()
    office.clerk = office.login("clerk")
    (entry,) = await office.examine(is_leader=False)
    assert "/:t/partners/acme is not a directory" in entry and office.directories() == []
    assert await office.examine() == [entry] and office.directories() == ["globex"]
    assert office.refused(c.BeginUpload(office.clerk, path("t/partners/acme"), truncate=True)) == Code.IS_A_DIRECTORY
    office.ok(c.Rename(office.clerk, path("t/partners/acme"), path("t/invoice.pdf"), False))
    assert await office.examine() == [] and office.directories() == ["acme", "globex"]
    office.machine.close()


@pytest.mark.parametrize("is_finished", [True, False])
async def test_a_file_in_the_way_is_reported_and_does_not_stop_the_change(office, is_finished):
    (office.put if is_finished else office.begin)(office.clerk, "t/partners")
    office.do("add user acme", groups=["partners"])
    (warning,) = await complete(office.machine, office, "user", ["acme"])
    assert warning.startswith("directory /:t/partners/acme cannot be created: ") and "move it away" in warning
    assert office.last()["target"] == warning


def test_only_a_directory_that_is_still_granted_is_created_later(office):
    office.ok(c.SubdirectoriesCreate("t", (path("partners/gone"),)))
    office.ok(c.SubdirectoriesCreate("gone", (path("partners/gone"),)))
    assert office.directories("t") == []


@pytest.mark.parametrize("place", ["t/partners/acme", "t/partners"])
def test_no_file_or_link_takes_the_place_of_a_removed_directory(office, place):
    office.do("add user acme", groups=["partners"])
    clerk = office.clerk
    office.ok(c.Rename(clerk, path(place), path("t/former"), False))
    office.put(clerk, "t/a")
    office.begin(clerk, "t/unfinished")
    file = office.stat("t/a", "clerk")
    for command in (
        c.BeginUpload(clerk, path(place)),
        c.Rename(clerk, path("t/a"), path(place), True),
        c.Rename(clerk, path("t/unfinished"), path(place), False),
        c.Link(clerk, path("t/a"), path(place)),
        c.Symlink(clerk, path(place), b"a"),
        c.FileRecall(
            "/:t/a", file["id"], file["version"], to=f"/:{place}", to_tree=office.machine.namespace.tree_of(file["id"])
        ),
    ):
        assert "is reserved for a user's directory" in office.apply(command).rejection.text
    office.ok(c.Mkdir(clerk, path(place)))


def test_a_script_that_creates_the_directory_after_the_grant_succeeds_once(office):
    office.do("add user acme", groups=["partners"])
    for place in ("t/partners", "t/partners/acme"):
        office.ok(c.Mkdir(office.clerk, path(place)))
        assert office.last()["kind"] == "mkdir"
        assert office.refused(c.Mkdir(office.clerk, path(place))) == Code.EXISTS


def test_a_user_without_the_right_and_the_partner_itself_find_that_the_directory_exists(office):
    office.do("add user acme", groups=["partners"])
    office.do("grant user clerk", folder="t", at="/t", path="/", rights="read-only")
    assert office.refused(c.Mkdir(office.clerk, path("t/partners/acme"))) == Code.EXISTS
    assert office.refused(c.Mkdir(office.login("acme"), path("data"))) == Code.EXISTS


def test_a_prepared_directory_can_be_renamed_over_the_new_one_until_that_has_files(office):
    for name in ("acme", "globex"):
        office.do(f"add user {name}", groups=["partners"])
    office.put(office.clerk, "t/partners/globex/a")
    office.ok(c.Mkdir(office.clerk, path("t/new")))
    assert office.refused(c.Rename(office.clerk, path("t/new"), path("t/partners/globex"), False)) == Code.EXISTS
    office.ok(c.Rename(office.clerk, path("t/new"), path("t/partners/acme"), False))


def test_the_empty_directory_of_a_removed_user_does_not_prevent_a_rename_to_its_name(office):
    for name in ("acme", "globex"):
        office.do(f"add user {name}", groups=["partners"])
    office.put(office.clerk, "t/partners/globex/a")
    office.do("remove user acme")
    office.ok(renaming(office.machine, "globex", "acme"))
    assert office.directories() == ["acme"] and office.names("data", "acme") == [b"a"]
