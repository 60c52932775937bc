"""Names compared with chunks: each file that lacks copies is named, and no other; pages may end anywhere."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmft.cluster.links import RequestFailed
from raftmft.core import commands as c
from raftmft.core.manifest import CHUNK_SIZE, Manifest
from raftmft.core.members.placement import StorageMember
from raftmft.errors import RaftmftError
from raftmft.node.chunks import survey as module
from raftmft.node.chunks.health import Placing
from raftmft.node.chunks.survey import LACKING, OWED, ContentSurvey
from raftmft.server.admin.check import CheckApi
from tests.support.node.api_world import MEMBERS, Client, World
from tests.support.steady_clock import steady_clock  # noqa: F401
from tests.support.task_steps import StepMeter

pytestmark = pytest.mark.slow

ALL = [member.id for member in MEMBERS]


def ident(number: int) -> bytes:
    return number.to_bytes(32, "big")


class FakeRepairer:
    """Of n1, which is asked."""

    def __init__(self) -> None:
        self.told: list[bytes] = []
        self.owes: list[int] = []

    def lacks(self, chunk_id: bytes) -> None:
        self.told.append(chunk_id)

    async def owed(self) -> list[int]:
        return self.owes


class Cluster:
    """Three members that hold every chunk but those in `missing`; who is in `repairs` fetches what it is told."""

    def __init__(self, folder: Path) -> None:
        self.world = World(folder)
        self.world.ok(c.UserAdd("ann"))
        self.session = self.world.login("ann")
        self.missing: set[tuple[str, bytes]] = set()
        self.silent: set[str] = set()
        self.repairs: set[str] = set()
        self.owed: dict[str, Any] = {"id-n2": [], "id-n3": []}
        self.asked = 0
        self.index: dict[bytes, bytes] = {}
        self.repairer: Any = FakeRepairer()
        links: Any = self
        epoch: Any = self.world
        placing = Placing(MEMBERS, [StorageMember(member, 100) for member in ALL], 3)
        self.survey = ContentSurvey(
            "id-n1",
            links,
            self.world.state,
            self.repairer,
            lambda: placing,
            self.who_holds,
            self.read,
            lambda chunk_id: ("id-n1", chunk_id) not in self.missing,
            patience_s=0.3,
            page_s=60.0,
        )  # no page ends because the machine is slow
        self.client = Client(CheckApi(epoch, self.survey, lambda: MEMBERS, lambda: 7).operations())  # type: ignore[arg-type,return-value]

    async def who_holds(self, ids: Any, members: Any) -> Any:
        self.asked += 1
        return {
            member: None if member in self.silent else [(member, i) not in self.missing for i in ids]
            for member in members
        }

    async def read(self, chunk_id: bytes) -> bytes:
        if chunk_id not in self.index:
            raise RaftmftError("nobody has it")
        return self.index[chunk_id]

    def handle(self, operation: str, handler: Any) -> None:
        """As PeerLinks."""

    async def request(self, member: str, operation: str, args: Any = None, *, timeout_s: float) -> Any:
        """As PeerLinks."""
        if operation == OWED:
            if self.owed[member] is None:
                raise RequestFailed("this member knows no request 'repair.owed'")
            return self.owed[member]
        assert operation == LACKING
        if member in self.repairs:
            self.missing -= {(member, chunk_id) for chunk_id in args["ids"]}
        return {}

    def put(self, name: str, *numbers: int) -> int:
        """A file of these chunks; the Raft index at which it is published."""
        upload = self.world.ok(c.BeginUpload(self.session, (name.encode(),)))["upload"]
        content = Manifest(len(numbers) * CHUNK_SIZE, 0, b"".join(map(ident, numbers)))
        return self.publish(upload, content)

    def put_large(self, name: str, numbers: range, *index_ids: int) -> int:
        """A file whose ids stand in so many index chunks."""
        upload = self.world.ok(c.BeginUpload(self.session, (name.encode(),)))["upload"]
        at = 0
        for index_id in index_ids:
            some = numbers[at : at + 32768]
            self.index[ident(index_id)], at = b"".join(map(ident, some)), at + len(some)
        return self.publish(upload, Manifest(len(numbers) * CHUNK_SIZE, 1, b"".join(map(ident, index_ids))))

    def publish(self, upload: int, content: Manifest) -> int:
        machine = self.world.machine
        return int(self.world.ok(c.Publish(self.session, upload, content, machine.settings.placement, "d"))["version"])

    def lose(self, number: int, *members: str) -> None:
        self.missing |= {(member, ident(number)) for member in members}

    async def check(self, **query: str) -> list[dict[str, Any]]:
        """The pages of a whole check."""
        pages = [await self.client.get("/api/v1/check", **query)]
        while pages[-1]["next"]:
            pages.append(await self.client.get("/api/v1/check", **{**query, "from": pages[-1]["next"]}))
        return pages


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def told(pages: list[dict[str, Any]]) -> list[tuple[str, str, int, list[str]]]:
    return [
        (row["path"], row["health"], row["lacking"], row["missing_on"]) for page in pages for row in page["lacking"]
    ]


async def test_files_with_missing_copies_are_reported_using_few_requests(cluster: Cluster) -> None:
    for number in range(300):
        cluster.put(f"f{number}", number, 1000 + number)
    assert told(await cluster.check()) == [] and cluster.asked == 1
    cluster.lose(7, *ALL)
    cluster.lose(1007, "id-n3")
    cluster.lose(1200, "id-n1")
    pages = await cluster.check()
    assert told(pages) == [("/f7", "lost", 2, ["n1", "n2", "n3"]), ("/f200", "degraded", 1, ["n1"])]
    assert (pages[0]["files"], pages[0]["chunks"], pages[0]["of"]) == (300, 600, 7)
    assert cluster.repairer.told == [ident(7), ident(1200)]


async def test_a_copy_that_is_repaired_during_the_survey_is_not_reported(cluster: Cluster) -> None:
    cluster.put("f", 1, 2)
    cluster.lose(1, "id-n2")
    cluster.repairs = {"id-n2"}
    assert told(await cluster.check()) == [] and not cluster.missing


async def test_a_file_that_is_removed_during_the_survey_is_not_reported(cluster: Cluster) -> None:
    for number, name in enumerate(("removed", "kept")):
        cluster.put(name, number)
    cluster.lose(0, "id-n1")
    cluster.lose(1, "id-n2")
    cluster.repairer.lacks = lambda _: cluster.world.ok(c.Remove(cluster.session, (b"removed",)))
    (page,) = await cluster.check()
    assert page["files"] == 2 and told([page]) == [("/kept", "degraded", 1, ["n2"])]


async def test_a_page_may_end_anywhere_even_within_a_file(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "READ_AT_ONCE", 2)
    cluster.put("a", 1)
    cluster.put_large("b", range(100, 40_000), 50_000, 50_001)
    cluster.put("c", 2)
    for number in (101, 39_999, 2):
        cluster.lose(number, "id-n3")
    (whole,) = await cluster.check()
    assert told([whole]) == [("/b", "degraded", 1, ["n3"])] * 2 + [("/c", "degraded", 1, ["n3"])]
    cluster.survey.page_s = 0.0
    pages = await cluster.check()
    assert [page["chunks"] for page in pages] == [1, 2, 32768, 39_900 - 32768, 1]
    assert sum(page["files"] for page in pages) == 3 and told(pages) == told([whole])


async def test_an_unreadable_index_counts_as_lost_only_if_all_members_respond(cluster: Cluster) -> None:
    cluster.put_large("b", range(100, 300), 500)
    cluster.index.clear()
    assert told(await cluster.check()) == [("/b", "lost", 0, [])]
    cluster.silent = {"id-n3"}
    (page,) = await cluster.check()
    assert told([page]) == [("/b", "degraded", 1, ["n3"]), ("/b", "unknown", 0, [])] and page["silent"] == ["n3"]


async def test_a_survey_of_known_gaps_checks_all_files_if_a_member_does_not_report(cluster: Cluster) -> None:
    versions = [cluster.put(f"f{number}", number) for number in range(5)]
    cluster.lose(1, "id-n2")
    cluster.lose(3, *ALL)
    cluster.owed["id-n2"], cluster.repairer.owes = [versions[1], versions[3]], [versions[3], 10**9]
    pages = await cluster.check(known="true")
    assert pages[0]["files"] == 2
    assert told(pages) == [("/f1", "degraded", 1, ["n2"]), ("/f3", "lost", 1, ["n1", "n2", "n3"])]
    cluster.owed["id-n3"] = None
    assert (await cluster.check(known="true"))[0]["files"] == 5


async def test_files_published_during_a_survey_are_skipped_and_invalid_positions_refused(cluster: Cluster) -> None:
    cluster.put("f", 1)
    position = cluster.survey.begin()
    cluster.put("g", 2)
    assert (await cluster.survey.look(position)).files == 1
    for wrong in ("1.2", "x", "1.2.3.4", "-1.0.0", "1.0." + "9" * 19):
        assert (await cluster.client.refused("GET", f"/api/v1/check?from={wrong}"))[0] == 400


async def test_a_page_may_end_between_manifests_at_one_position(cluster: Cluster) -> None:
    cluster.survey.page_s = 0.0
    version = cluster.put("a", 1)
    db = cluster.world.machine._db
    upload = cluster.world.ok(c.BeginUpload(cluster.session, (b"b",)))["upload"]
    for inode, number in enumerate((1, 2, 3)):
        db.execute("INSERT INTO sources VALUES (?,?,?,?,0,?)", (upload, inode, version, CHUNK_SIZE, ident(number)))
        cluster.lose(number, *ALL)
    pages = await cluster.check()
    assert [[row["kind"] for row in page["lacking"]] for page in pages] == [["file", "source"], ["source"], ["source"]]


async def test_the_survey_yields_while_it_skips_deleted_files_with_known_gaps(cluster: Cluster, monkeypatch) -> None:
    meter = StepMeter()
    state = cluster.world.state
    monkeypatch.setattr(state, "manifests_since", meter.counting(state.manifests_since))
    cluster.repairer.owes = list(range(1, 201))
    await cluster.survey.look(module.SurveyPosition(0, 0, 200), owed=True)
    assert meter.total == 200 and meter.most <= 20


async def test_the_survey_yields_while_it_names_damaged_files(cluster: Cluster, monkeypatch) -> None:
    meter = StepMeter()
    browser = cluster.world.machine.browser
    monkeypatch.setattr(browser, "label", meter.counting(browser.label))
    for number in range(40):
        cluster.put(f"f{number}", number)
    cluster.silent = {"id-n3"}
    await cluster.check()
    assert meter.total == 40 and meter.most <= 20
