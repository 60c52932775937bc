"""`file erase` leaves no reference to the content, apart from the copies that its preview names."""

from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.as2.messages import IN, RECALLED
from raftmft.core.as2.profiles import Identity, Partner, ProfileCertificate
from raftmft.core.as2.proofs import Proof
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.fs.commands import ResumableSpec
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import NO_TRASH
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.features.recalls import api
from raftmft.node.consequences.confirmation import Unconfirmed
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.schedules import run_after
from raftmft.repository.generations import Keep, choose, expiry_ms
from tests.support.core import ftp_sessions, inspections
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]
DAY_MS = 86_400_000
NOON_MS = int(datetime(2027, 1, 13, 12, tzinfo=UTC).timestamp()) * 1000


@pytest.fixture
def site(w):
    w.ok(c.ConfigSet("trash.default_s", "604800"))
    return w


def referenced(site):
    """Returns the size of each content that anything in the state references."""
    return sorted({manifest.size for _, manifest in site.machine.browser.contents.manifests_since(0, 1000)} - {0})


async def preview_text(site, where, **fields):
    return (await site.preview(where, "erase", **fields))["text"]


async def test_a_file_is_erased_with_its_versions_and_trash_and_no_rule_runs(site):
    site.policy(versions=1)
    for size in (11, 12, 13):
        site.send("f/a", size)
    site.send("f/a2", 20)
    site.ok(c.Remove(site.ann, path("f/a2")))
    site.rule(on=["delete"])
    assert "Erases 2 former versions and trash entries" in await preview_text(site, "/:f/a")
    done = await site.erase("/:f/a")
    assert referenced(site) == [20]
    assert (site.stored("folder f"), site.machine.retention.policies.all()[0].kept_bytes) == ((0, 0), 20)
    assert site.events() == []
    assert done["unconfirmed"] == ["n1", "n2", "n3"]
    assert (site.last()["user"], site.last()["outcome"]) == (
        "admin token one",
        "erased by an administrator: request 17",
    )
    assert site.timeline(0).steps[-1].text == "The retained version was erased by admin token one: request 17"
    assert site.timeline(2).steps[-1].text == "Erased from /:f/a by admin token one: request 17"


async def test_a_directory_is_erased_with_everything_that_is_unfinished_or_open_in_it(site):
    site.send("f/other", 20)
    site.ok(c.Mkdir(site.ann, path("f/d/sub")))
    site.send("f/d/sub/read", 11)
    site.read("f/d/sub/read", site.login())
    site.begin(site.login(), "f/d/sub/read")
    site.ok(c.Symlink(site.ann, path=path("f/d/link"), target=b"sub"))
    interrupted, writer, browser = (site.login() for _ in range(3))
    site.checkpoint(interrupted, site.begin(interrupted, "f/d/partial")["upload"], 12)
    site.ok(c.SessionKill(interrupted))
    site.checkpoint(writer, site.begin(writer, "f/d/live")["upload"], 13)
    spec = ResumableSpec(b"k" * 16, path("f/d/tus"), 100, False, None, "")
    site.checkpoint(browser, site.ok(c.ResumableCreate(browser, spec, True))["upload"], 14)
    inspections.rule(site, hold=True)
    inspections.hold(site, "f/d/pending")
    assert "/:f/d/live, /:f/d/partial, /:f/d/pending, /:f/d/tus" in await preview_text(site, "/:f/d", recursive=True)
    done = await site.erase("/:f/d", recursive=True)
    assert (done["sessions"], done["warnings"]) == (4, [])
    assert (referenced(site), site.names("f"), site.stored("folder f")) == ([20], [b"other"], (1, 20))
    assert site.machine.inspection.pending.is_empty()


async def test_an_ftp_upload_in_blocks_is_erased_with_the_content_that_it_replaces(site):
    site.policy(trash_s=NO_TRASH)
    site.send("f/a", 11)
    session = ftp_sessions.login(site)
    site.publish(session, site.begin(session, "f/a", truncate=True, append=True)["upload"], 12)
    site.begin(session, "f/a")
    assert referenced(site) == [11, 12]
    await site.erase("/:f/a")
    assert (referenced(site), site.names("f")) == ([], [b"d"])


async def test_the_node_reports_the_progress_of_an_erasure(site):
    site.send("a")
    seen = []

    async def execute(command, timeout_s):
        (route,) = (one for one in site.api.operations() if one.method == "GET" and one.path.endswith("file/erase"))
        seen.append(await route.handler(SimpleNamespace(query={"path": "/ann/a"})))
        return site.apply(command)

    site.execute = execute
    await site.erase("/ann/a")
    assert seen == [{"done": 0, "total": 2}, {"done": 1, "total": 2}]


async def test_a_whole_home_is_emptied_including_what_was_recalled(site):
    site.send("a", 11)
    site.send("b", 12)
    await site.recall("/ann/a")
    assert (await site.erase("/ann", recursive=True))["warnings"] == []
    assert referenced(site) == []


async def test_the_trash_of_a_removed_user_is_erased_apart_from_a_later_namesake(site):
    site.send("a", 11)
    site.send("b", 12)
    address = f"/ann:removed:{site.machine.users.get('ann').uid}"
    site.do("remove user ann", force=True)
    assert (await site.erase("/ann/a"))["path"] == f"{address}/a"
    assert referenced(site) == [12]
    site.user("ann")
    site.send("b", 13, site.login())
    assert f"The trash of {address}, which had the same name" in await preview_text(site, "/ann/b")
    await site.erase(address, recursive=True)
    assert referenced(site) == [13]


async def test_events_downloads_and_tombstones_are_erased_even_if_their_file_is_gone(site):
    site.policy(trash_s=NO_TRASH)
    site.rule(steps=3)
    site.send("f/a", 11)
    site.fetch("f/a")
    site.read("f/a", site.bob)
    site.convert(1, "/:g/converted", 12)
    site.ok(c.EventsHold((1,), "it is wrong"))
    site.ok(c.Remove(site.ann, path("f/a")))
    site.send("f/b", 13)
    site.act(site.machine.events.page()[0].id, "delete")
    assert not site.machine.tombstones.is_empty()
    text = await preview_text(site, "/:f", recursive=True)
    assert "Drops the unfinished event 1 of rule r" in text
    assert "Already downloaded by ann" in text
    await site.erase("/:f", recursive=True)
    assert (site.events(), referenced(site)) == ([], [12])


@pytest.mark.parametrize("has_started", [False, True])
async def test_a_batch_loses_the_file_or_is_dropped_if_it_has_started(site, has_started):
    site.rule(batch_marker="*.done")
    for size in range(20, 30):
        site.send(f"f/{size}", size)
    if has_started:
        site.send("f/all.done", 0)
        site.leave_alone()
        site.ok(c.BatchesStart((1,)))
    assert ("then need raftmft rule run" if has_started else "waiting batch") in await preview_text(site, "/:f/29")
    await site.erase("/:f/29")
    assert referenced(site) == list(range(20, 29))
    assert [batch.files for batch in site.machine.batches.store.select("1")] == ([] if has_started else [9])


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_the_trash_under_earlier_names_and_in_earlier_trees_is_erased_too(site, is_deleted):
    site.send("a", 11)
    site.send("a", 12)
    site.ok(site.rename("a", "f/b"))
    site.ok(site.rename("f/b", "g/c"))
    site.send("a", 20)
    if is_deleted:
        site.ok(c.Remove(site.ann, path("g/c")))
    assert "earlier names: /:f/b, /ann/a" in await preview_text(site, "/:g/c")
    await site.erase("/:g/c")
    assert referenced(site) == [20]


async def test_the_trash_of_a_directory_from_before_it_was_renamed_is_erased_too(site):
    site.send("f/d/a", 11)
    site.leave_alone()
    site.ok(c.Remove(site.ann, path("f/d/a")))
    site.ok(site.rename("f/d", "f/e"))
    await site.erase("/:f/e", recursive=True)
    assert referenced(site) == []


async def test_copies_stay_and_the_preview_names_them_and_the_deliveries(site):
    site.send("f/a")
    site.fetch("f/a", site.bob)
    site.ok(c.Link(site.ann, path("f/a"), path("f/link")))
    site.send("g/same")
    version = site.send("deleted")["version"]
    site.ok(c.Remove(site.ann, path("deleted")))
    site.send("different", 11)
    text = await preview_text(site, "/:f/a")
    for part in (f"too: /:g/same, /ann/deleted (version {version}).", "links): /:f/link", "by bob", "audit log"):
        assert part in text
    await site.erase("/:f/a")
    assert (site.names("f"), site.names("g"), site.kept("/ann", trash=True)) == ([b"d", b"link"], [b"same"], [10])


async def test_the_preview_names_pending_copies_and_a_quarantine_with_files(site):
    site.send("f/a", 20)
    inspections.rule(site, hold=True, quarantine="g")
    pending = inspections.hold(site, "copy")
    assert f"too: pending file {pending} (" in await preview_text(site, "/:f/a")
    assert "may be in /:g" not in await preview_text(site, "/:f/a")
    site.ok(c.Mkdir(site.ann, path("g/refused")))
    assert "may be in /:g" in await preview_text(site, "/:f/a")


async def test_erasing_the_former_path_of_a_moved_file_leaves_that_file_and_its_versions(site):
    site.policy(versions=2)
    site.send("a", 11)
    site.ok(site.rename("a", "f/b"))
    site.send("f/b", 12)
    assert "/:f/b (version" in await preview_text(site, "/ann/a")
    await site.erase("/ann/a")
    assert (site.kept("/ann/a"), site.kept("/:f/b"), site.stat("f/b")["size"]) == ([], [11], 12)


async def test_one_trash_entry_can_be_erased_alone(site):
    version = site.send("a", 11)["version"]
    site.send("a", 12)
    await site.erase("/ann/a", version=version)
    assert referenced(site) == [12]


@pytest.mark.parametrize("protection", [c.HoldAdd("case", "/:f/d"), c.RetentionSet("/:f", write_once_s=3600)])
@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_protected_file_or_trash_entry_refuses_everything_and_that_is_audited(site, protection, is_deleted):
    site.send("f/d/a", 11)
    site.checkpoint(site.ann, site.begin(site.ann, "f/partial")["upload"], 12)
    if is_deleted:
        site.ok(c.Remove(site.ann, path("f/d/a")))
    site.ok(protection)
    with pytest.raises(Rejected) as refused:
        await site.erase("/:f", recursive=True)
    assert (await site.preview("/:f", "erase", recursive=True))["refusal"] == str(refused.value)
    assert site.last()["outcome"].startswith("refused FileErase")
    assert referenced(site) == [11, 12]


async def test_nothing_is_erased_unconfirmed_if_a_predicted_protection_has_just_ended(site):
    site.policy(write_once_s=60)
    site.send("f/a")
    site.now_ms += 61_000
    with pytest.raises(Rejected, match="write-once"):
        await site.erase("/:f/a", answer="")
    assert referenced(site) == [10]


async def test_as2_evidence_is_named_and_withheld(site):
    site.do("set user ann", protocols="sftp,as2")
    site.ok(c.As2ProfileSet("identity", "us", Identity("us", 0, "US").spec()))
    partner = Partner("acme", 0, "ACME", (ProfileCertificate("dGhlaXJz"),), identity="us", user="ann", directory="/f")
    site.ok(c.As2ProfileSet("partner", "acme", partner.spec()))
    login = ("id-n1", site.machine.members.epoch("id-n1"), "ann", "192.0.2.1:1", "partner")
    credential = site.machine.users.get("ann").credential
    session = site.ok(c.ProtocolLogin(*login, credential, protocol="as2", source="as2:acme"))["session"]
    arrival = c.Arrival("US", "ACME", "1@acme", "mic", "a.edi", "sha256", Proof(b"head", b"theirs", b"sig"), False)
    site.ok(c.As2Receive(session, arrival, content(10), b"", "d", content(7, 2), True, site.placement, None, None))
    messages = site.machine.as2.messages
    message = messages.find(IN, "US", "ACME", "1@acme")
    assert f"AS2 messages ({message.id}) keeps the content" in await preview_text(site, "/:f/a.edi")
    await site.erase("/:f/a.edi")
    assert (messages.body_of(message).withheld, referenced(site)) == (RECALLED, [7])


async def test_a_hold_on_another_directory_does_not_refuse_the_erasure(site):
    for size in (11, 12):
        site.send("f/a", size)
    site.ok(c.HoldAdd("case", "/:f/d"))
    await site.erase("/:f/a")
    assert referenced(site) == []


async def test_a_hold_in_an_earlier_tree_keeps_only_the_trash_there(site):
    site.send("f/a")
    site.ok(site.rename("f/a", "g/a"))
    site.ok(c.HoldAdd("case", "/:f"))
    assert "erase them too: /:f/a (version" in await preview_text(site, "/:g/a")
    await site.erase("/:g/a")
    assert (site.names("g"), site.kept("/:f/a")) == ([], [10])


async def test_held_content_under_an_earlier_name_is_named_in_the_preview_and_the_result(site):
    for size in (11, 12):
        site.send("f/d/a", size)
    site.ok(site.rename("f/d/a", "f/a"))
    site.ok(c.HoldAdd("case", "/:f/d"))
    assert "keeps this earlier content: /:f/d/a (version" in await preview_text(site, "/:f/a")
    (warning,) = (await site.erase("/:f/a"))["warnings"]
    assert "/:f/d/a" in warning
    assert referenced(site) == [11]


async def test_a_hold_on_a_directory_covers_the_trash_of_its_files_under_earlier_names(site):
    for size in (11, 12):
        site.send("f/draft", size)
    site.ok(site.rename("f/draft", "f/d/final"))
    site.ok(c.HoldAdd("case", "/:f/d"))
    with pytest.raises(Rejected, match="legal hold"):
        await site.erase("/:f/draft")
    assert referenced(site) == [11, 12]


async def test_the_node_requires_a_confirmation_of_exactly_what_is_erased(site):
    version = site.send("a")["version"]
    outdated = (await site.preview("/ann/a", "erase"))["confirmation"]
    site.send("a", 11)
    for answer in ("", outdated):
        with pytest.raises(Unconfirmed):
            await site.erase("/ann/a", answer)
    assert site.refused(c.FileErase("/ann/a", site.stat("a")["id"], version)) == Code.CONFLICT
    assert site.refused(c.FileErase("/ann/b", 0, version)) == Code.CONFLICT
    await site.erase("/ann/a", (await site.preview("/ann/a", "erase"))["confirmation"])
    assert referenced(site) == []


async def test_a_request_that_cannot_work_says_why(site):
    site.send("f/d/a")
    site.ok(c.Remove(site.ann, path("f/d/a")))
    site.ok(c.Rmdir(site.ann, path("f/d")))
    for where, fields, cause in [
        ("/ann", {}, "--recursive"),
        ("/:f/d", {}, "--recursive"),
        ("/:f/x", {}, "not even in the trash"),
        ("/ann/f/d/a", {}, "give /:f/d/a"),
        ("/:f/d/a", {"reason": " "}, "needs a reason"),
        ("/:f/d/a", {"version": 1}, "no such version"),
    ]:
        with pytest.raises(Rejected, match=cause):
            await site.erase(where, **fields)
    assert referenced(site) == [10]


@pytest.mark.parametrize("steps", range(1, 5))
async def test_an_interrupted_erasure_can_be_repeated(site, steps):
    site.send("a", 11)
    site.send("a", 12)
    site.ok(site.rename("a", "f/d/a"))
    site.ok(c.Remove(site.ann, path("f/d/a")))
    last = site.index + steps

    async def lose_quorum(command, timeout_s):
        if site.index >= last:
            raise NoQuorum("no quorum")
        return site.apply(command)

    site.execute = lose_quorum
    with pytest.raises(NoQuorum):
        await site.erase("/:f/d", recursive=True)
    del site.execute
    await site.erase("/:f/d", recursive=True)
    assert (referenced(site), site.names("f")) == ([], [])


async def test_the_preview_names_the_snapshots_and_their_expiry(site, monkeypatch):
    monkeypatch.setattr(api, "now_ms", lambda: NOON_MS)
    for name, keep in (("near", {"daily": 7}), ("far", {})):
        site.ok(c.BackupTargetSet(name, 0, TargetSettings(f"/{name}", {}, "0 3 * * *", keep).encode(), b"sealed"))
    version = site.send("a")["version"]
    site.snapshots = [
        {"id": f"s{day}", "index": version + day - 12, "time": f"2027-01-{day}T03:00:00Z"} for day in (11, 12, 13)
    ]
    text = await preview_text(site, "/ann/a")
    assert (
        "near still has the content in 2 snapshots (s12 to s13). The last such snapshot expires on 2027-01-20" in text
    )
    assert "(s12 to s13). It has no keep rules, so its snapshots never expire" in text
    assert "near may have earlier files of that path in 1 older snapshot" in text

    async def fail(target):
        raise RaftmftError("it is offline")

    site.list_snapshots = fail
    assert "near could not be listed, and may have the content" in await preview_text(site, "/ann/a")


async def test_a_path_that_only_backups_have_can_be_erased(site):
    site.ok(c.BackupTargetSet("far", 0, TargetSettings("/far", {}, "0 3 * * *", {}).encode(), b"sealed"))
    site.snapshots = [{"id": "s1", "index": 1, "time": "2027-01-11T03:00:00Z"}]
    text = await preview_text(site, "/ann/gone")
    assert "check the spelling" in text and "far may have the content in 1 snapshot" in text
    assert (await site.erase("/ann/gone"))["outcome"].startswith("Nothing was found at /ann/gone")
    assert ("/gone",) in site.machine.catalog.rows("SELECT path FROM exclusions WHERE is_erased")


@pytest.mark.parametrize("schedule", ["0 3 * * *", "0 */6 * * *", "0 3 * * 0"])
@pytest.mark.parametrize("keep", [Keep(last=3), Keep(hourly=5, daily=2), Keep(weekly=3), Keep(daily=7, monthly=2)])
@pytest.mark.parametrize("days", [1, 20])
def test_the_forecast_of_expiry_agrees_with_the_prunes(schedule, keep, days):
    old = {f"old {day}": NOON_MS - day * DAY_MS for day in range(days)}
    kept = dict(old)
    now_ms = NOON_MS
    while kept.keys() & old.keys():
        now_ms = run_after(schedule, now_ms)
        kept[str(now_ms)] = now_ms
        kept = {name: kept[name] for name in choose(kept, keep, not_good=(), now_ms=now_ms)}
    assert expiry_ms(old.values(), keep, NOON_MS, partial(run_after, schedule)) == now_ms
