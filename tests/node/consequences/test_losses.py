"""No content that could be restored is deleted without a confirmation."""

from itertools import count
from pathlib import Path

import pytest

from tests.support.core.machine_world import content, path
from tests.support.core.reference_world import Scenes
from tests.support.node.observed_site import Site

pytestmark = pytest.mark.slow

HOUR_S = 3600
SITE = """
folders: {inbox: {}, archive: {}}
users: {ann: {grants: [{folder: inbox, rights: all}]}, bob: {}}
options: {trash.default_s: 30d}
retention: {"/:inbox": {trash_s: 30d, versions: 3}}
"""
REMOVAL = ("DELETE", "/retention?path=/:inbox")
NO_DEFAULT = "/config/trash.default_s"


@pytest.fixture
async def site(tmp_path: Path, monkeypatch) -> Site:
    """The folder inbox has three files in its trash, which were deleted two hours ago."""
    site = Site(tmp_path)
    monkeypatch.setattr("raftmft.node.consequences.losses.now_ms", lambda: site.now_ms)
    await site.apply_file(SITE)
    site.fill_trash("ann", "inbox", 3)
    site.wait(2 * HOUR_S)
    return site


def kept(site: Site) -> int:
    """The number of restorable files, once retention has done its work."""
    site.settle()
    return len(site.rows("SELECT 1 FROM kept"))


def kept_after_the_grace(site: Site) -> int:
    site.settle()
    site.wait(24 * HOUR_S)
    return kept(site)


PURGE = "/:inbox: 3 files in the trash or kept as versions will be purged within 1 day."


async def test_a_file_that_ends_the_default_trash_and_replaces_a_policy_shows_the_purge(site: Site) -> None:
    text = "options: {trash.default_s: 0}\nretention: {'/:inbox': {expire_s: 90d}}"
    preview = await site.apply_file(text, dry_run=True)
    assert preview["losses"] == [PURGE]
    assert (await site.question("POST", "/apply", **site.body(text)))["consequences"] == preview["losses"]
    assert kept(site) == 3
    with site.api.confirming(preview["confirmation"]):
        await site.apply_file(text)
    assert kept_after_the_grace(site) == 0


async def test_removing_a_policy_needs_a_confirmation_unless_the_default_keeps_the_trash(site: Site) -> None:
    assert await site.consequences(*REMOVAL) == ""
    await site.confirm("PATCH", "/retention", path="/:inbox", trash_s=48 * HOUR_S)
    await site.do("PUT", NO_DEFAULT, value="0")
    assert (await site.question(*REMOVAL))["consequences"] == [PURGE]
    assert kept(site) == 3
    await site.confirm(*REMOVAL)
    assert kept_after_the_grace(site) == 0


@pytest.mark.parametrize(("hours", "when", "remaining"), [(1, "1 day", 0), (48, "2 days", 3)])
async def test_a_shorter_period_needs_a_confirmation(site: Site, hours: int, when: str, remaining: int) -> None:
    assert f"will be purged within {when}" in await site.consequences(
        "PATCH", "/retention", path="/:inbox", trash_s=hours * HOUR_S
    )
    assert kept(site) == 3
    assert kept_after_the_grace(site) == remaining


async def test_a_longer_period_or_an_empty_trash_needs_none(site: Site) -> None:
    assert await site.consequences("PATCH", "/retention", path="/:inbox", trash_s=1000 * HOUR_S) == ""
    assert await site.consequences("PATCH", "/retention", path="/bob", trash_s=1) == ""


async def test_fewer_versions_need_a_confirmation(site: Site) -> None:
    for _ in range(4):
        site.upload("ann", path("inbox/report"))
    site.wait(2 * HOUR_S)
    await site.do("PUT", NO_DEFAULT, value="0")
    line = await site.consequences("PATCH", "/retention", path="/:inbox", versions=1, trash_s=HOUR_S)
    assert line.startswith("/:inbox: 5 files")
    assert kept_after_the_grace(site) == 1


async def test_versions_that_become_trash_count_against_the_limit(site: Site) -> None:
    for _ in range(4):
        site.upload("ann", path("inbox/report"))
    line = await site.consequences("PATCH", "/retention", path="/:inbox", versions=1, max_kept_bytes=1500)
    assert line.startswith("/:inbox: 3 files") and "; 2 files" in line
    assert kept(site) == 3
    assert kept_after_the_grace(site) == 1


async def test_expiry_needs_a_confirmation_unless_the_files_are_archived(site: Site) -> None:
    site.upload("ann", path("inbox/report"))
    site.wait(2 * HOUR_S)
    question = await site.question("PATCH", "/retention", path="/:inbox", expire_s=HOUR_S)
    assert "1 file (1004 B) will expire immediately and be deleted" in question["consequences"][0]
    assert await site.consequences("PATCH", "/retention", path="/:inbox", expire_s=HOUR_S, archive="/:archive") == ""


@pytest.mark.parametrize("text", ["folders: {archive: }\nusers: {ann: {}, bob: {}}\nretention: {}", "users: {ann: }"])
async def test_pruning_a_folder_or_user_keeps_its_trash(site: Site, text: str) -> None:
    site.fill_trash("bob", "", 3)
    with site.api.confirming():
        await site.apply_file(text, prune=True)
    assert kept(site) == 6


@pytest.mark.parametrize("target", ["/folders/inbox?force=true", "/users/bob"])
async def test_removing_a_folder_or_user_loses_no_trash(site: Site, target: str) -> None:
    site.fill_trash("bob", "", 3)
    await site.do(*REMOVAL)
    assert await site.consequences("DELETE", target) == ""
    assert kept(site) == 6


async def test_a_limit_of_the_default_trash_names_each_tree_that_exceeds_it(site: Site) -> None:
    site.fill_trash("bob", "", 3)
    site.fill_trash("ann", "", 1)
    line = await site.consequences("PUT", "/config/trash.default_max_bytes", value="1500")
    assert line.startswith("/bob: 2 files")
    assert "\n" not in line
    assert kept(site) == 5


async def test_a_shorter_default_purges_nothing_and_needs_no_confirmation(site: Site) -> None:
    site.fill_trash("bob", "", 1)
    assert await site.consequences("PUT", NO_DEFAULT, value="0") == ""
    assert kept(site) == 4


@pytest.mark.parametrize("key", ["as2.keep_content_s", "as2.keep_messages_s"])
async def test_a_shorter_period_of_as2_evidence_needs_a_confirmation_if_there_is_any(site: Site, key: str) -> None:
    assert await site.consequences("PUT", f"/config/{key}", value="80d") == ""
    seeds = count(1)
    Scenes(site.machine, "id-n1", site.ok, lambda: content(10, next(seeds))).as2_evidence("order")
    assert await site.consequences("PUT", f"/config/{key}", value="85d") == ""
    line = await site.consequences("PUT", f"/config/{key}", value="40d")
    assert line.endswith("deleted permanently after 40d.")


@pytest.mark.parametrize(
    ("preview", "method", "target", "body"),
    [
        ("retention-remove?path=/:inbox", *REMOVAL, {}),
        ("retention-set?path=/:inbox&trash_s=3600", "PATCH", "/retention", {"path": "/:inbox", "trash_s": HOUR_S}),
        (
            "config-set?key=trash.default_max_bytes&value=1KB",
            "PUT",
            "/config/trash.default_max_bytes",
            {"value": "1KB"},
        ),
    ],
)
async def test_the_token_of_a_preview_confirms_its_call(site: Site, preview, method, target, body) -> None:
    site.fill_trash("bob", "", 2)
    if method == "DELETE":
        await site.do("PUT", NO_DEFAULT, value="0")
    shown = await site.do("GET", f"/impact/{preview}")
    assert shown["consequences"] == (await site.question(method, target, **body))["consequences"]
    with site.api.confirming(shown["confirmation"]):
        await site.do(method, target, **body)
    assert kept_after_the_grace(site) < 5


async def test_the_token_of_an_apply_does_not_remove_a_grant_that_a_colleague_has_added(site: Site) -> None:
    text = "users: {bob: {note: partner, grants: []}}"
    preview = await site.apply_file(text, dry_run=True)
    await site.do("POST", "/folders/archive/grants", user="bob", rights="all")
    with site.api.confirming(preview["confirmation"]):
        question = await site.question("POST", "/apply", **site.body(text))
    assert "differs from its preview" in question["error"]
    assert "archive" in str(question["changes"])
    with site.api.confirming(question["confirmation"]):
        await site.apply_file(text)
    assert not site.machine.catalog.grants("user", "bob")


async def test_a_loss_that_has_grown_is_shown_again(site: Site) -> None:
    await site.do("PUT", NO_DEFAULT, value="0")
    first = await site.question(*REMOVAL)
    site.fill_trash("ann", "inbox", 7)
    with site.api.confirming(first["confirmation"]):
        second = await site.question(*REMOVAL)
    assert second["consequences"][0].startswith("/:inbox: 10 files")


async def test_a_loss_that_has_shrunk_stays_confirmed(site: Site) -> None:
    await site.do("PUT", NO_DEFAULT, value="0")
    question = await site.question(*REMOVAL)
    await site.confirm("PATCH", "/retention", path="/:inbox", max_kept_bytes=2500)
    assert kept(site) == 2
    with site.api.confirming(question["confirmation"]):
        await site.do(*REMOVAL)
    assert kept_after_the_grace(site) == 0


async def test_a_token_does_not_confirm_the_loss_of_another_tree(site: Site) -> None:
    site.fill_trash("bob", "", 1)
    site.wait(2 * HOUR_S)
    question = await site.question("PATCH", "/retention", path="/:inbox", trash_s=HOUR_S)
    with site.api.confirming(question["confirmation"]):
        await site.question("PATCH", "/retention", path="/bob", trash_s=HOUR_S)


async def test_ending_a_trash_counts_the_files_that_stay_for_another_day(site: Site) -> None:
    await site.do("PUT", NO_DEFAULT, value="0")
    await site.do("PATCH", "/retention", path="/bob", trash_s=48 * HOUR_S)
    site.fill_trash("bob", "", 2)
    question = await site.question("PATCH", "/retention", path="/bob", trash_s=0, versions=1)
    assert question["consequences"] == ["/bob: 2 files in the trash or kept as versions will be purged within 1 day."]


async def test_a_file_that_prunes_a_folder_with_its_policy_and_the_default_trash_shows_the_loss(site: Site) -> None:
    text = "folders: {archive: }\nusers: {ann: , bob: }\nretention: {}\noptions: {}"
    question = await site.question("POST", "/apply", **site.body(text, prune=True))
    (consequence,) = question["consequences"]
    assert consequence.startswith("/:inbox: 3 files in the trash or kept as versions will be purged")
