"""What comes back when a removed user or folder is recreated from a snapshot, and which snapshot is used."""

from __future__ import annotations

import importlib
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from raftmft.child import link
from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.levels import CURRENT, FULL_BACKUPS
from raftmft.core.retention.enforcement.policies import OFF
from raftmft.core.retention.restore.entries import RestoreRequest
from raftmft.features.accounts.document import MISSING_SEED
from raftmft.features.backup.sources.api import RecreationApi
from raftmft.features.backup.sources.recreation import Recreation
from raftmft.features.backup.sources.source import BackupSources
from raftmft.node.api.operations import V1, Caller
from raftmft.node.runtime.errors import Rejected
from tests.support.core.machine_world import MEMBERS, World, content, key_line, path
from tests.support.database_images import copy_state
from tests.support.node.api_world import Client
from tests.support.node.document_world import Cluster
from tests.support.repository import memory as repositories

pytestmark = pytest.mark.slow

GRANT = {"folder": "inbox", "at": "/in", "path": "/", "rights": "read"}


class NoContent:
    """Stands in for the chunks of the files."""

    async def has_key(self, *_: Any) -> bool:
        return True

    async def missing(self, *_: Any) -> dict[Any, str]:
        return {}


class Backed(Cluster):
    """A cluster with a target in memory. The functions of the backup process run in a thread."""

    def __init__(self, folder: Path, **options: Any) -> None:
        super().__init__(folder, **options)
        self.storage = repositories.new_storage()
        self.repository = repositories.repository_in(self.storage)
        self.hour = 0
        self.restart()

    def restart(self) -> None:
        """Forgets all that is not in the replicated state."""
        sources = BackupSources(self.machine, self, NoContent())
        api = RecreationApi(Recreation(self.state, self, self.vault, sources.open_tree))
        self.restores = Client(api.operations(), self._authenticate)
        self.restores.token = "any"

    @asynccontextmanager
    async def open(self, _: str) -> AsyncIterator[Any]:
        async def call(name: str, arguments: dict[str, Any] | None = None, callbacks: Any = None) -> Any:
            task.ask = lambda callback, *values: trio.from_thread.run(callbacks[callback], *values)
            module, function = name.split(":")
            value = await trio.to_thread.run_sync(
                partial(getattr(importlib.import_module(module), function), task, **arguments or {})
            )
            return link.decode(link.encode(value)[link.LENGTH.size :])

        task = SimpleNamespace(repository=self.repository, scratch=Path(tempfile.mkdtemp(dir=self.files)), shared={})
        yield SimpleNamespace(call=call)

    def change(self, words: str, **fields: Any) -> None:
        self.ok(c.Arrange(encode([Change(*words.split(), fields)])))

    def back_up(self) -> str:
        copy_state(self.machine.path, str(self.files / "copy.db"))
        self.hour += 1
        return repositories.back_up(
            self.repository, self.files, {}, self.hour, state=(self.files / "copy.db").read_bytes()
        ).id

    async def start(self, words: str, **body: Any) -> Any:
        return await self.restores.do("POST", f"{V1}/recreate/start", subject(words) | body)

    async def finish(self, words: str, snapshot: str, complete: bool = True, **body: Any) -> Any:
        return await self.restores.do(
            "POST", f"{V1}/recreate/finish", subject(words) | body | {"snapshot": snapshot, "complete": complete}
        )

    async def restore(self, words: str, **body: Any) -> Any:
        return await self.finish(words, (await self.start(words, **body))["snapshot"], **body)

    async def refused(self, words: str, **body: Any) -> tuple[int, str]:
        return await self.restores.refused("POST", f"{V1}/recreate/start", subject(words) | body)

    def show(self, words: str) -> Any:
        return self.machine.catalog.show(*words.split())


def subject(words: str) -> dict[str, str]:
    kind, name = words.split()
    return {"kind": kind, "name": name, "from": "offsite"}


def has_warning(report: Any, *words: str) -> bool:
    return any(all(word in line for word in words) for line in report["warnings"])


@pytest.fixture
def w(tmp_path: Path) -> Backed:
    w = Backed(tmp_path)
    w.change("add folder inbox", quota_bytes=77)
    w.change("add group partners")
    w.change(
        "add user acme",
        password_hash="$hash",
        keys=[key_line(1), f'from="192.0.2.0/24" {key_line(2)}'],
        groups=["partners"],
        grants=[GRANT],
        quota_bytes=5,
        networks="192.0.2.0/24",
    )
    return w


async def test_a_user_is_recreated_with_all_settings_but_disabled(w: Backed) -> None:
    await w.do("POST", "/users/acme/totp")
    w.ok(c.RetentionSet("/acme", versions=3))
    w.change("set user acme", directory_id="entryUUID=1")
    before = w.show("user acme")
    seed = w.machine.totp.get("acme").sealed
    snapshot = w.back_up()
    w.ok(c.RetentionSet("/acme", **OFF))
    w.change("remove user acme")
    applied = w.machine.applied
    dry_run = await w.start("user acme", dry_run=True)
    assert w.machine.applied == applied

    report = await w.restore("user acme")
    assert w.show("user acme") == before | {"enabled": False}
    assert w.machine.totp.get("acme").sealed == seed
    assert {one.path: one.versions for one in w.machine.retention.policies.all()}["/acme"] == 3
    assert (report["snapshot"], report["enabled"], report["warnings"]) == (snapshot, False, [])
    assert report["restored"] == dry_run["restored"] and "$hash" not in str(report)
    audited = w.machine.catalog.rows("SELECT user, target FROM audit WHERE target LIKE 'user restore%'")
    assert audited == [
        ("root", f"user restore acme from backup offsite, snapshot {snapshot}: {what}")
        for what in ("started", "finished")
    ]


async def test_removed_or_reassigned_groups_folders_and_keys_are_skipped_with_a_warning(w: Backed) -> None:
    w.change("add user twin", keys=[key_line(2)])
    w.back_up()
    for words in ("remove user acme", "remove group partners", "remove folder inbox", "add folder inbox"):
        w.change(words)
    w.change("add user other", keys=[key_line(1)])
    report = await w.restore("user acme", enable=True)
    user = w.show("user acme")
    assert (user["groups"], user["grants"], user["enabled"]) == ([], [], True)
    assert [key_line(2) in line for line in user["keys"]] == [True]
    assert has_warning(report, "key SHA256:", "user other") and has_warning(report, "group partners", "limits")
    assert has_warning(report, "inbox at /in", "a different folder")


async def test_a_manager_gets_no_user_that_it_could_not_manage_before(w: Backed) -> None:
    w.change("set group partners", managers=["token:helpdesk"])
    w.back_up()
    w.change("remove user acme")
    w.change("remove folder inbox")
    report = await w.restore("user acme", enable=True)
    assert not w.machine.managers.has({"partners"}, "acme") and not w.show("user acme")["enabled"]
    assert has_warning(report, "token:helpdesk")


async def test_a_suggested_command_quotes_the_user_name(w: Backed) -> None:
    w.ok(c.UserAdd("r&d"))
    w.ok(c.UserTotp("r&d", b"\0\7sealed by another cluster"))
    w.back_up()
    w.change("remove user r&d")
    assert has_warning(await w.restore("user r&d"), "user totp enable 'r&d'")


async def test_a_user_whose_totp_seed_cannot_be_decrypted_stays_disabled(w: Backed) -> None:
    w.ok(c.UserTotp("acme", b"\0\7sealed by another cluster"))
    w.back_up()
    w.change("remove user acme")
    report = await w.restore("user acme", enable=True)
    assert w.machine.totp.get("acme").sealed == MISSING_SEED and not w.show("user acme")["enabled"]
    assert has_warning(report, "user totp enable acme")


async def test_files_do_not_expire_without_their_archive_and_holds_are_named(w: Backed) -> None:
    w.name_keepers()
    w.ok(c.RetentionSet("/acme", expire_s=60, archive="/:inbox", trash_s=9, write_once_s=5))
    w.ok(c.HoldAdd("case-7", "/acme"))
    w.back_up()
    for keeper in ("admin token keeper1", "admin token keeper2"):
        w.ok(c.HoldRelease("case-7", keeper))
        w.ok(c.RetentionSet("/acme", **OFF, actor=keeper))
    w.change("remove user acme")
    w.change("remove folder inbox")
    report = await w.restore("user acme")
    assert [one.terms for one in w.machine.retention.policies.all()] == [OFF | {"trash_s": 9, "write_once_s": 5}]
    assert has_warning(report, "/:inbox does not exist") and has_warning(report, "case-7")


async def test_a_folder_gets_the_grants_of_the_same_users_once_its_files_are_back(w: Backed) -> None:
    for name in ("replaced", "mounted"):
        w.change(f"add user {name}", grants=[GRANT])
    w.change("grant group partners", **GRANT, subdirectory="/{user}")
    w.back_up()
    for words in ("remove folder inbox", "remove user acme", "remove user replaced", "add user replaced"):
        w.change(words)
    w.change("add folder other")
    w.change("grant user mounted", **GRANT | {"folder": "other"})
    await w.restore("user acme")

    w.restores.confirmation = "yes"  # acme sees the partners' directories again
    snapshot = (await w.start("folder inbox"))["snapshot"]
    assert w.machine.catalog.grants_of("inbox") == []
    report = await w.finish("folder inbox", snapshot)
    assert [(one["name"], one.get("subdirectory")) for one in w.machine.catalog.grants_of("inbox")] == [
        ("partners", "/{user}"),
        ("acme", None),
    ]
    assert w.show("folder inbox")["quota_bytes"] == 77
    assert has_warning(report, "user replaced", "different user") and has_warning(report, "user mounted")


async def test_an_interrupted_restore_continues_from_its_snapshot_on_another_node(w: Backed) -> None:
    first = w.back_up()
    w.change("set user acme", note="later")
    w.back_up()
    w.change("remove user acme")
    await w.start("user acme", snapshot=first, enable=True)
    user = w.show("user acme")
    assert (user["enabled"], user["password_hash"], user["keys"]) == (False, "", [])
    w.back_up()
    w.restart()
    again = await w.start("user acme")
    assert (again["state"], again["snapshot"]) == ("empty", first)
    w.restart()
    await w.finish("user acme", first, complete=False)

    w.change("set user acme", password_hash="$new")
    assert (await w.restore("user acme"))["state"] == "incomplete"
    assert w.show("user acme")["password_hash"] == "$new"
    assert (await w.start("user acme"))["state"] == "restored"


async def test_a_different_user_of_the_same_name_is_never_changed(w: Backed) -> None:
    old = w.back_up()
    w.change("remove user acme")
    w.change("add user acme")
    w.back_up()
    applied = w.machine.applied
    assert (await w.start("user acme", snapshot=old))["state"] == "exists"
    status, _ = await w.restores.refused("POST", f"{V1}/recreate/finish", subject("user acme") | {"snapshot": old})
    assert (status, w.machine.applied) == (409, applied)

    w.change("remove user acme")
    await w.start("user acme")
    assert "is not the one whose restore was started" in (await w.refused("user acme", snapshot=old))[1]


async def test_the_newest_snapshot_with_the_user_is_used_and_none_is_skipped_silently(w: Backed) -> None:
    first = w.back_up()
    second = w.back_up()
    w.change("remove user acme")
    packs = set(repositories.names(w.storage, "packs/"))
    third = w.back_up()
    assert (await w.start("user acme", dry_run=True))["snapshot"] == second
    between = iso(repositories.START_MS + repositories.HOUR_MS + 1000)
    assert (await w.start("user acme", dry_run=True, as_of=between))["snapshot"] == first
    assert f"/acme is not in snapshot {third}" in (await w.refused("user acme", snapshot=third))[1]
    assert await w.refused("user nobody") == (
        404,
        "/nobody is in no snapshot of offsite (3 searched); check the name and the target",
    )

    for name in set(repositories.names(w.storage, "packs/")) - packs:
        del w.storage.objects[name]
    assert f"--snapshot {second}" in (await w.refused("user acme"))[1]
    assert w.show("user acme") is None


@pytest.mark.parametrize(
    "selection",
    [{"snapshot": ""}, {"as_of": "9000-01-01T00:00:00Z"}, {"snapshot": "2026", "as_of": "2026-01-02T00:00:00Z"}],
)
async def test_an_ambiguous_selection_is_refused(w: Backed, selection: dict[str, str]) -> None:
    assert (await w.refused("user acme", **selection))[0] == 400


@pytest.mark.parametrize("role", ["manager", "viewer", "operator"])
async def test_only_an_admin_can_recreate_a_user(w: Backed, role: str) -> None:
    w.caller = Caller("someone", role)
    for step in ("start", "finish"):
        assert (await w.restores.refused("POST", f"{V1}/recreate/{step}", subject("user acme")))[0] == 403


async def test_a_user_is_recreated_from_a_snapshot_of_an_old_release(tmp_path: Path) -> None:
    w = Backed(tmp_path, level=FULL_BACKUPS)
    w.change("add folder inbox")
    w.change("add user acme", password_hash="$hash", keys=[key_line(1)], grants=[GRANT], quota_bytes=5)
    w.back_up()
    for member in MEMBERS:
        w.ok(c.MemberBoot(member.id, b"upgraded", "1", CURRENT.newest))
    w.ok(c.FeatureRaise(CURRENT.newest))
    saved = w.show("user acme")
    w.change("remove user acme")
    w.back_up()
    await w.restore("user acme", enable=True)
    assert w.show("user acme") == saved


async def test_credentials_that_were_revoked_after_the_snapshot_are_not_restored(tmp_path: Path) -> None:
    site = Backed(tmp_path)
    site.change("add user acme", password_hash="$hash", keys=[key_line(1)])
    await site.do("POST", "/users/acme/totp")
    site.back_up()
    await site.do("POST", "/users/acme/revoke")
    await site.do("POST", "/users/acme/totp")
    await site.do("DELETE", "/users/acme")
    report = await site.restore("user acme", enable=True)
    assert [site.show("user acme")[field] for field in ("enabled", "keys", "password_hash")] == [False, [], ""]
    assert site.machine.totp.get("acme").sealed == MISSING_SEED
    assert has_warning(report, "withdrawn SSH key")


OWN_DIRECTORY = GRANT | {"rights": "all", "subdirectory": "/{user}"}


@pytest.fixture
def divided(tmp_path: Path) -> Backed:
    """The folder inbox has the directory of the partner acme, which the group staff sees."""
    site = Backed(tmp_path)
    site.change("add folder inbox")
    site.change("add group partners", grants=[OWN_DIRECTORY])
    site.change("add group staff", grants=[GRANT])
    site.change("add user acme", groups=["partners"])
    site.change("add user clerk", groups=["staff"])
    return site


@pytest.mark.parametrize("is_marked", [True, False])
async def test_a_confirmed_grant_is_restored_with_its_confirmation(divided: Backed, is_marked: bool) -> None:
    if is_marked:
        divided.change("confirm group staff", at="/in", path="/")
    divided.back_up()
    divided.change("remove folder inbox", force=True)
    assert (await divided.restore("folder inbox"))["warnings"] == []
    grants = divided.machine.catalog.grants_of("inbox")
    assert [(one["name"], one.get("sees_others")) for one in grants] == [("partners", None), ("staff", True)]


async def test_a_user_gets_its_own_restored_files_without_a_confirmation(divided: Backed) -> None:
    divided.back_up()
    divided.change("remove folder inbox", force=True)
    snapshot = (await divided.start("folder inbox"))["snapshot"]
    divided.change("grant user acme", **OWN_DIRECTORY)  # stands in for the restore of the files
    session = World.login(divided, "acme")
    upload = divided.ok(c.BeginUpload(session, path("in/order")))["upload"]
    divided.ok(c.Publish(session, upload, content(10), World.placement.fget(divided)))
    divided.change("revoke user acme", folder="inbox")
    await divided.finish("folder inbox", snapshot)
    assert divided.show("group partners")["grants"] == [OWN_DIRECTORY]


@pytest.mark.parametrize(("name", "group"), [("acme", "partners"), ("clerk", "staff")])
async def test_access_for_a_later_member_is_confirmed_before_the_folder_is_recreated(
    divided: Backed, name: str, group: str
) -> None:
    divided.back_up()
    divided.change("remove folder inbox", force=True)
    divided.change(f"remove user {name}")
    divided.change(f"add user {name}", groups=[group])
    (warning,) = (await divided.start("folder inbox", dry_run=True))["warnings"]
    assert warning.startswith(f"This gives {name} ")
    assert not warning.endswith(".")
    refusal = await divided.restores.ask("POST", f"{V1}/recreate/start", subject("folder inbox"))
    assert divided.show("folder inbox") is None
    divided.restores.confirmation = refusal.json["confirmation"]
    await divided.restore("folder inbox")
    assert len(divided.machine.catalog.grants_of("inbox")) == 2


def empty_the_home(w: Backed) -> tuple[str, str]:
    """Returns a snapshot in which acme has a file, and the newest one, in which it has only a directory."""
    w.change("set user acme", quota_bytes=0, networks="")
    session = w.login("acme")
    w.ok(c.Mkdir(session, path("out")))
    upload = w.ok(c.BeginUpload(session, path("out/a")))["upload"]
    w.ok(c.Publish(session, upload, content(10), w.machine.settings.placement))
    with_file = w.back_up()
    w.ok(c.Remove(session, path("out/a")))
    w.back_up()
    return with_file, w.back_up()


async def test_a_user_is_recreated_without_its_files_only_on_request(w: Backed) -> None:
    with_file, empty = empty_the_home(w)
    w.change("remove user acme")
    command = f"raftmft user restore acme --from offsite --snapshot {with_file}"
    assert command in (await w.refused("user acme"))[1]
    assert w.show("user acme") is None
    assert (await w.start("user acme", snapshot=with_file, dry_run=True))["files"] == 1
    assert has_warning(await w.start("user acme", snapshot=empty), "no file would come back", command)


async def test_the_files_of_an_earlier_user_of_the_same_name_are_not_recommended(w: Backed) -> None:
    empty_the_home(w)
    w.change("remove user acme")
    w.change("add user acme")
    w.back_up()
    w.change("remove user acme")
    assert (await w.start("user acme", dry_run=True))["files"] == 0


@pytest.mark.parametrize("time_ms", [None, repositories.START_MS + 2 * repositories.HOUR_MS])
async def test_a_snapshot_without_files_is_refused_with_the_last_one_that_has_some(w: Backed, time_ms: int) -> None:
    with_file, _ = empty_the_home(w)
    sources = BackupSources(w.machine, w, NoContent())
    with pytest.raises(Rejected, match=f"run raftmft file restore /acme/out --all --from t --snapshot {with_file}"):
        async with sources.open(RestoreRequest("/acme/out", time_ms, "t", is_recursive=True)):
            pass


async def test_a_snapshot_whose_files_are_all_excluded_is_not_recommended(w: Backed) -> None:
    empty_the_home(w)
    w.now_ms += 1
    w.ok(c.PathErase("/acme/out"))
    for (version,) in w.machine.catalog.rows("SELECT version FROM kept"):
        w.ok(c.FileErase("/acme/out/a", 0, version))
    sources = BackupSources(w.machine, w, NoContent())
    with pytest.raises(Rejected, match="no other snapshot was found"):
        async with sources.open(RestoreRequest("/acme/out", None, "t", is_recursive=True)):
            pass
