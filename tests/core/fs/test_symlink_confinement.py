"""A symbolic link leads nobody beyond what its creator could reach, and blocked links are reported."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import PULL_JOBS, RELEASE_0_4
from raftmft.core.fs import symlinks
from raftmft.core.fs.namespace import LINK
from raftmft.core.outcome import Code
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

DENIED = Code.PERMISSION
# File sizes.
OWN = 1
SECRET = 2
INTERNAL = 3


class Exchange(World):
    """clerk has the folders t and u. ann and bob each have t/NAME, by a grant's `subdirectory` or by its `path`.

    Everyone sees a file at the same path.
    """

    def __init__(self, layout, level=RELEASE_0_4):
        super().__init__(":memory:")
        self.rise(level)
        for words in ("add folder t", "add folder u", "add user clerk", "add user ann", "add user bob"):
            self.ok(change(words))
        self.grant("clerk")
        self.grant("clerk", folder="u", at="/u")
        for name in ("ann", "bob"):
            self.grant(
                name, **({"path": f"/{name}"} if layout == "path" else {"at": f"/t/{name}", "subdirectory": "/{user}"})
            )
        self.clerk = self.login("clerk")
        for name in ("t/ann", "t/ann/d", "t/bob", "t/bob/d", "t/internal", "u/ann"):
            self.ok(c.Mkdir(self.clerk, path(name)))
        for name, size in {"t/ann/x": OWN, "t/bob/x": SECRET, "t/internal/x": INTERNAL}.items():
            self.put(self.clerk, name, size)
        self.ann = self.login("ann")

    def grant(self, user, rights="all", **fields):
        self.ok(change(f"grant user {user}", **{"folder": "t", "at": "/t", "path": "/", "rights": rights} | fields))

    def link(self, name, target, session=None):
        self.ok(c.Symlink(session or self.ann, path(name), target.encode()))

    def move(self, source, target, session=None):
        self.ok(c.Rename(session or self.clerk, path(source), path(target), False))

    def read(self, name, session=None):
        """Returns the size of the file that clerk opens, or the code of the refusal."""
        outcome = self.apply(c.OpenRead(session or self.clerk, path(name)))
        return outcome.rejection.code if outcome.rejection else outcome.value["size"]

    def target(self, name, user="clerk"):
        return self.machine.namespace.look(user, path(name), follow=False)["entry"].get("target")

    def blocked(self):
        return [found.path for _, found in self.machine.blocked_symlinks.examine() if found]


@pytest.fixture(scope="module")
def templates():
    return {layout: Exchange(layout) for layout in ("subdirectory", "path")}


@pytest.fixture(params=["subdirectory", "path"])
def x(request, templates):
    world = templates[request.param].copied(":memory:")
    yield world
    assert world.replayed().digest() == world.machine.digest()


def only(layout):
    return pytest.mark.parametrize("x", [layout], indirect=True)


@pytest.mark.parametrize(
    "target",
    [
        "../bob/x",
        "/t/bob/x",
        "../bob",
        "..",
        "/",
        "../bob/new",
        "../bob/no/new",
        "here/../bob/x",
        "../../t/bob/x",
        "../bob/d/../../ann/x",
        "d/../" * 50 + "x",
    ],
    ids=lambda target: target[:20],
)
def test_a_link_out_of_a_partners_directory_is_blocked_and_reported_until_it_is_removed(x, target):
    x.link("t/ann/here", ".")
    x.link("t/ann/l", target)
    link = path("t/ann/l")
    for command in (
        c.OpenRead(x.clerk, link),
        c.BeginUpload(x.clerk, link),
        c.Mkdir(x.clerk, (*link, b"new")),
        c.SetStat(x.clerk, link, c.Attrs(mode=0)),
        c.Remove(x.clerk, (*link, b"t", b"bob", b"x")),
    ):
        assert x.refused(command) == DENIED
    assert x.machine.browser.file("/:t/ann/l").code == DENIED
    assert x.target("t/ann/l") is None and x.blocked() == ["/:t/ann/l"]
    x.ok(c.Remove(x.clerk, link))
    assert x.blocked() == [] and x.machine.catalog.rows("SELECT count(*) FROM symlinks") == [(1,)]


@pytest.mark.parametrize("target", ["../x", "/t/ann/x", "up/x", "up/d/../x", "../../ann/x"])
def test_a_link_within_a_grant_works_for_everyone(x, target):
    x.link("t/ann/d/up", "..")
    x.link("t/ann/d/l", target)
    assert x.read("t/ann/d/l") == x.read("t/ann/d/l", x.ann) == OWN
    assert x.target("t/ann/d/l") == target.encode() and x.blocked() == []


@only("subdirectory")
def test_an_absolute_link_that_works_only_at_its_creators_mount_point_is_not_reported(x):
    x.grant("ann", at="/data", subdirectory="/ann")
    x.link("data/l", "/data/x")
    assert x.read("data/l", x.ann) == OWN and x.blocked() == []
    assert "give it a relative target" in x.apply(c.OpenRead(x.clerk, path("t/ann/l"))).rejection.text


def test_a_chain_does_not_borrow_the_rights_of_another_creator(x):
    x.link("t/latest", "bob/x", x.clerk)
    x.link("t/ann/staff", "../bob/x", x.clerk)
    x.link("t/ann/l", "staff")
    assert (x.read("t/latest"), x.read("t/ann/l")) == (SECRET, DENIED)


def test_a_link_is_judged_at_each_of_its_current_names(x):
    x.link("t/ann/d/l", "../bob/x")
    assert x.blocked() == []
    x.ok(c.Link(x.clerk, path("t/ann/d/l"), path("t/ann/hard")))
    x.move("t/ann/d/l", "t/ann/l", x.ann)
    assert x.read("t/ann/l") == x.read("t/ann/hard") == DENIED and x.blocked() == ["/:t/ann/hard", "/:t/ann/l"]


@pytest.mark.parametrize("to", ["t/bob/e", "t/internal/e", "u/ann/d", "e"])
def test_a_link_gains_nothing_when_staff_move_its_parent_or_its_creator_is_then_removed(x, to):
    x.link("t/ann/d/l", "../x")
    x.move("t/ann/d", to)
    assert x.read(f"{to}/l") == DENIED
    x.ok(change("remove user ann"))
    assert x.read(f"{to}/l") == DENIED and len(x.blocked()) == 1


@only("subdirectory")
def test_a_partner_cannot_redirect_a_staff_link_by_moving_its_parent(x):
    x.ok(c.Mkdir(x.ann, path("t/ann/d/e")))
    x.link("t/ann/d/e/top", "../..", x.clerk)
    assert x.read("t/ann/d/e/top/x") == OWN
    x.move("t/ann/d/e", "t/ann/e", x.ann)
    assert x.read("t/ann/e/top/bob/x") == DENIED and x.target("t/ann/e/top") is None


@only("path")
def test_a_partner_cannot_give_a_staff_link_a_name_that_leads_beyond_their_own_rights(x):
    x.link("t/ann/d/up", "..", x.clerk)
    ends = path("t/ann/d/up"), path("t/ann/up")
    assert x.refused(c.Rename(x.ann, *ends, False)) == x.refused(c.Link(x.ann, *ends)) == DENIED
    x.move("t/ann/d/up", "t/ann/d/parent", x.ann)


@only("path")
@pytest.mark.parametrize(("rights", "result"), [("drop-box", DENIED), ("read-only", DENIED), ("all", INTERNAL)])
def test_a_link_into_another_grant_works_only_if_its_creator_has_all_rights_of_the_reader(x, rights, result):
    x.link("t/ann/l", "../internal/x")
    x.grant("ann", rights, path="/internal")
    assert x.read("t/ann/l") == result


@only("path")
@pytest.mark.parametrize(("rights", "result"), [("list,read,write", OWN), ("drop-box", DENIED), ("none", DENIED)])
def test_a_link_within_one_grant_works_only_if_its_creator_may_read(x, rights, result):
    x.link("t/ann/l", "x")
    x.grant("ann", rights, path="/ann")
    assert x.read("t/ann/l") == result


@only("path")
def test_a_link_does_not_lead_to_a_directory_with_a_part_that_is_hidden_from_its_creator(x):
    x.grant("ann", "none", path="/ann/d/hidden")
    x.link("t/ann/l", "d")
    assert x.stat("t/ann/l", "clerk") == DENIED and x.stat("t/ann/l")["kind"] == "dir"
    x.ok(change("remove user ann"))
    assert x.stat("t/ann/l", "clerk") == DENIED


def test_the_links_of_a_removed_user_stay_confined_to_its_former_rights(x):
    x.link("t/ann/d/good", "../x")
    x.link("t/ann/bad", "../internal/x")
    for words in ("remove user ann", "remove user bob", "add user ann"):
        x.ok(change(words))
    x.grant("ann")
    assert (x.read("t/ann/d/good"), x.read("t/ann/bad")) == (OWN, DENIED)


@pytest.mark.parametrize("is_creator_known", [True, False])
def test_a_restored_link_is_confined(x, is_creator_known):
    tree = x.machine.browser.locate("/:t")[1].uid
    maker = x.machine.users.get("ann").uid * is_creator_known
    for name, target in (("/:t/ann/good", b"x"), ("/:t/ann/bad", b"../bob/x")):
        x.ok(c.RestorePut(tree, name, name, LINK, 0o777, 1, maker, target=target))
    assert (x.read("t/ann/good"), x.read("t/ann/bad")) == (OWN, DENIED) and x.blocked() == ["/:t/ann/bad"]


@only("path")
def test_creating_links_can_be_forbidden(x):
    x.link("t/ann/l", "x")
    x.ok(c.ConfigSet("symlinks.create", "off"))
    assert x.refused(c.Symlink(x.ann, path("l"), b"x")) == DENIED
    assert x.refused(c.Link(x.ann, path("t/ann/l"), path("t/ann/m"))) == DENIED
    assert x.read("t/ann/l") == OWN


@pytest.mark.parametrize(
    ("layout", "is_removed", "bound"),
    [
        ("subdirectory", False, "NAMES_AT_ONCE"),
        ("subdirectory", True, "INODES_AT_ONCE"),
        ("path", False, "INODES_AT_ONCE"),
    ],
)
def test_older_links_are_confined_at_once_and_found_in_steps(monkeypatch, layout, is_removed, bound):
    monkeypatch.setattr(symlinks, bound, 2)
    x = Exchange(layout, PULL_JOBS)
    x.link("t/ann/good", "x")
    x.link("t/ann/bad", "../bob/x")
    if is_removed:
        x.ok(change("remove user ann"))
    assert x.read("t/ann/bad") == SECRET, "below level 13, outcomes are those of the released version"
    assert x.refused(c.ConfigSet("symlinks.create", "off")) == Code.NOT_FOUND
    x.rise()
    x.clerk = x.login("clerk")
    assert x.machine.namespace.symlinks.is_scanning
    x.now_ms += 61_000
    assert x.stat("t/ann/bad", "clerk") == DENIED
    for _ in range(10):
        assert (x.read("t/ann/good"), x.read("t/ann/bad")) == (OWN, DENIED)
    assert not x.machine.namespace.symlinks.is_scanning and x.blocked() == ["/:t/ann/bad"]
