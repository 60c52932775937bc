"""Who else can read a request's folder, and which Sent directories are reported."""

from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.state import Refuse
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links import api, warnings
from raftmft.features.share_links.exposed import find_exposed
from raftmft.features.share_links.readers import MAX_NAMED, readers_warning
from raftmft.node.api.operations import V1, Caller
from raftmft.node.config.view import open_view
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import change
from tests.support.node.api_world import Client

pytestmark = pytest.mark.slow

DATED = "2027-01-31 09.30.00"


class Office(World):
    """clerk and partner are in the group staff, and the folder t has no grants yet."""

    def __init__(self, file):
        super().__init__(file)
        self.rise()
        self.ok(change("add folder t"))
        self.ok(change("add group staff", links="share,request", protocols="all"))
        for name in ("clerk", "partner"):
            self.ok(change(f"add user {name}", groups=["staff"]))
        self.clerk = self.login("clerk")

    async def barrier(self):
        pass

    def grant(self, holder, **fields):
        self.ok(change(f"grant {holder}", **{"folder": "t", "at": "/", "path": "/", "rights": "all"} | fields))

    def fill(self, parent="Sent", name=DATED):
        self.apply(c.Mkdir(self.clerk, path(parent)))
        self.ok(c.Mkdir(self.clerk, path(f"{parent}/{name}")))
        self.put(self.clerk, f"{parent}/{name}/salaries.csv")

    def share(self, name):
        self.ok(c.ShareLinkCreate(self.clerk, "share", path(name), f"hash {self.index}", self.now_ms + 60_000))

    def readers(self, name="Sent"):
        return readers_warning(self.machine, "clerk", path(name)).partition(" read by ")[2]

    def exposed(self):
        with open_view(self.machine.path) as view:
            return [(one["location"], one["owners"], one["readers"]) for one in find_exposed(view)]


@pytest.fixture
def office(tmp_path):
    office = Office(tmp_path / "state")
    yield office
    office.machine.close()


@pytest.mark.parametrize(
    ("grants", "readers"),
    [
        ([], ""),
        ([{"at": "/prices", "rights": "read,list"}], "partner"),
        ([{"rights": "write"}], ""),
        ([{"path": "/Sent"}], "partner"),
        ([{"path": "/Se"}], ""),
        ([{"subdirectory": "/{user}"}], ""),
        ([{}, {"path": "/Sent", "rights": "list"}], ""),
    ],
)
def test_only_users_with_the_right_to_read_are_named_and_reported(office, grants, readers):
    office.grant("user clerk")
    for grant in grants:
        office.grant("user partner", **grant)
    assert office.readers() == readers, "the directory need not exist yet"
    office.fill()
    assert office.exposed() == ([("/:t/Sent", ["clerk"], readers)] if readers else [])


def test_a_subdirectory_is_exposed_only_to_a_reader_of_the_whole_folder_also_after_its_user_is_removed(office):
    office.grant("group staff", subdirectory="/{user}")
    office.fill("Received")
    assert (office.readers("Received"), office.exposed()) == ("", [])
    office.grant("user partner", at="/all")
    assert readers_warning(office.machine, "partner", path("all/clerk")).endswith("by clerk")
    assert office.exposed() == [("/:t/clerk/Received", ["clerk"], "partner")]
    office.ok(change("remove user clerk"))
    assert office.exposed() == [("/:t/clerk/Received", [], "partner")]


def test_other_directories_and_emptied_sendings_are_not_reported(office):
    office.grant("group staff", at="/Sent")
    office.fill(name="invoices")
    assert office.exposed() == []
    office.fill()
    assert office.exposed() == [("/:t/", ["clerk"], "partner")]
    office.ok(c.Remove(office.clerk, path(f"Sent/{DATED}/salaries.csv")))
    assert office.exposed() == []


def test_a_home_is_exposed_by_a_link_to_its_root(office):
    office.fill()
    office.share(f"Sent/{DATED}")
    assert office.exposed() == []
    office.share("")
    assert office.exposed() == [("/clerk/Sent", ["clerk"], "the visitors of a share link")]
    draft = office.ok(c.DraftCreate(office.clerk, "request"))["id"]
    assert office.readers(f".raftmft-sendings/{draft}") == "", "no link leads into private storage"


def test_a_large_group_is_named_in_part_and_only_to_a_user_who_can_write(office):
    office.grant("group staff")
    for number in range(MAX_NAMED):
        office.ok(change(f"add user a{number}", groups=["staff"]))
    assert office.readers().endswith("a8, a9 and possibly other users")
    office.grant("user clerk", rights="read,list")
    with pytest.raises(Refuse):
        office.readers()


@pytest.mark.parametrize("route", ["links", "link-history", "links/{id}"])
async def test_a_manager_is_told_only_the_names_of_the_readers_that_it_manages(office, route, monkeypatch):
    office.ok(c.AdminTokenAdd(name="someone", token_hash="0" * 64, role="manager"))
    office.ok(change("set group staff", managers=["token:someone"]))
    office.ok(change("add user outsider"))
    office.grant("group staff")
    office.grant("user outsider")
    office.fill()
    link = office.ok(c.ShareLinkCreate(office.clerk, "request", path("Sent"), "hash", office.now_ms + 60_000))["id"]
    for module in (api, warnings):
        monkeypatch.setattr(module, "now_ms", lambda: office.now_ms)
    settings = SimpleNamespace(https_port=0)
    links = api.ShareLinksApi(ReplicatedState(office.machine), office, settings, Mailer(office.machine, None, settings))
    url = f"{V1}/{route.format(id=link)}"
    assert "can also be read by outsider and partner" in str(await Client(links.operations()).get(url))

    async def authenticate(_):
        return Caller("admin token someone", "manager")

    manager = Client(links.operations(), authenticate)
    manager.token = "secret"
    answer = str(await manager.get(url))
    assert "can also be read by partner and other users" in answer and "outsider" not in answer
