"""Pushes, to a real SFTP server."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import asyncssh
import pytest
import trio
from asyncssh import SFTPFailure, SFTPOpUnsupported, SFTPPermissionDenied

from raftmft.errors import RaftmftError
from raftmft.features.rules.actions.base import ActionJob
from raftmft.features.rules.actions.kinds import KINDS
from raftmft.node.egress.errors import Failed, TargetTaken
from raftmft.node.host.settings import Settings
from tests.support.rules.action_world import NAMES, checked, do, job
from tests.support.rules.push_target import HOST, LOGIN, SECOND, USER, remote
from tests.support.rules.sftp_partner import Files, Partner

pytestmark = pytest.mark.slow

__all__ = ["remote"]

LARGE = os.urandom(3 << 20)
CUT_BYTES = 2 << 20
LATE_CUT_BYTES = 8 << 20
MAX_REPEATED_BYTES = 6 << 20
"""Up to 4 MiB of writes are unacknowledged at a cut, and the node may not have heard of the latest piece."""


def soak(*values: object) -> Any:
    return pytest.param(*values, marks=pytest.mark.soak)


@dataclass
class Event:
    """The attempts at one push, with the progress that the cluster keeps between them."""

    remote: Partner
    data: bytes = b"content"
    saves_progress: bool = True
    commits: list[str] = field(default_factory=list)

    def job(self, member: str = "a") -> ActionJob:
        async def save(text: str) -> None:
            if self.saves_progress:
                self.commits.append(text)

        async def content() -> AsyncGenerator[bytes]:
            for start in range(0, len(self.data), 1 << 20):
                yield self.data[start : start + (1 << 20)]

        return replace(
            job(data=self.data),
            settings=Settings(member, member),
            content=content,
            save_progress=save,
            progress=self.commits[-1] if self.commits else "",
        )

    async def push(self, member: str = "a", **options: str) -> None:
        await do("push", self.job(member), **self.remote.options | options)

    async def fail(self, match: str = ".", *, final: bool = False, member: str = "a", **options: str) -> None:
        with pytest.raises(Failed, match=match) as failure:
            await self.push(member, **options)
        assert failure.value.final == final


@pytest.fixture
def partner(listen: Any, tmp_path: Path) -> dict[str, str]:
    class Server(asyncssh.SSHServer):
        def password_auth_supported(self) -> bool:
            return True

        def validate_password(self, username: str, password: str) -> bool:
            (tmp_path / password).touch()
            return True

    return LOGIN | {
        "server": listen(
            lambda _: asyncssh.listen(
                "127.0.0.1",
                0,
                server_factory=Server,
                server_host_keys=[HOST, SECOND],
                gss_host=None,
                authorized_client_keys=asyncssh.import_authorized_keys(USER.export_public_key().decode()),
                sftp_factory=lambda channel: asyncssh.SFTPServer(channel, chroot=bytes(tmp_path)),
            )
        )
    }


async def test_repeated_attempts_deliver_exactly_one_complete_file(partner: dict[str, str], tmp_path: Path) -> None:
    async def torn() -> AsyncGenerator[bytes]:
        yield data
        raise Failed("a chunk is away")

    work = job(name := b"".join(NAMES), data := os.urandom(5 << 20))
    with pytest.raises(Failed, match="a chunk is away"):
        await do("push", replace(work, content=torn), **partner, to="in/{{user}}/")
    assert [file.suffix for file in (tmp_path / "in/acme").iterdir()] == [".part"]
    for _ in range(2):
        await do("push", work, **partner, to="in/{{user}}/")
        [file] = (tmp_path / "in/acme").iterdir()
        assert os.fsencode(file.name) == name.replace(b"\\", b"_") and file.read_bytes() == data


async def test_another_file_is_replaced_only_if_asked(partner: dict[str, str], tmp_path: Path) -> None:
    (file := tmp_path / "a.csv").write_text("CONTENT")
    with pytest.raises(TargetTaken, match="different content.*overwrite=yes"):
        await do("push", job(), **partner)
    await do("push", job(data=b""), **partner, overwrite="yes")
    assert file.read_text() == ""


async def test_the_password_is_sent_only_to_the_server_with_the_pinned_host_key(
    partner: dict[str, str], tmp_path: Path
) -> None:
    partner |= {"key": "", "password": "heard"}
    with pytest.raises(Failed, match="not the pinned one") as failure:
        await do("push", job(), **partner | {"host_key": USER.export_public_key().decode()})
    assert HOST.get_fingerprint() in str(failure.value) and not os.listdir(tmp_path)
    await do("push", job(), **partner | {"host_key": SECOND.get_fingerprint()})
    assert sorted(os.listdir(tmp_path)) == ["a.csv", "heard"]


def test_placeholder_values_cannot_escape_the_target_directory() -> None:
    def told(to: str, **facts: str) -> str:
        return KINDS["push"].describe(checked("push", **LOGIN, server="h", to=to), {**job().facts, **facts}).split()[3]

    assert told("{{path}}") == "acme/a.csv" and told("/in/{{detail}}/", detail="../x") == "/in/.._x/a.csv"
    assert told("{{stem}}/", stem="~root") == "./~root/a.csv"
    with pytest.raises(Failed, match="only of dots"):
        told("in/{{stem}}/", stem="..")


@pytest.mark.parametrize("error", [SFTPOpUnsupported, soak(SFTPPermissionDenied), soak(SFTPFailure)])
@pytest.mark.parametrize("overwrite", ["yes", soak("no")])
async def test_a_partner_without_rename_keeps_its_file_and_the_failure_is_final(
    remote: Partner, error: type[asyncssh.SFTPError], overwrite: str
) -> None:
    if overwrite == "yes":
        (remote.root / "a.csv").write_text("old")
    before = remote.files()
    remote.refuse(error, "rename", "posix-rename")
    await (event := Event(remote)).fail("set temporary=no", final=True, overwrite=overwrite)
    assert remote.files() == before and event.commits[-1] == ""


@pytest.mark.soak
async def test_a_rename_that_fails_once_is_repeated(remote: Partner) -> None:
    def locked(*_: str) -> None:
        remote.hooks.clear()
        raise SFTPFailure("locked")

    remote.hooks["rename"] = locked
    await (event := Event(remote)).push()
    assert remote.files() == {"a.csv": b"content"} and len(remote.closed) == len(event.commits) == 1


@pytest.mark.soak
@pytest.mark.parametrize("cut_at", ["", "first rename", "second rename"])
async def test_a_file_is_replaced_without_posix_rename(remote: Partner, cut_at: str) -> None:
    (remote.root / "a.csv").write_text("old")
    remote.refuse(SFTPPermissionDenied, "posix-rename")
    event = Event(remote)
    if cut_at:
        remote.cut("renamed", lambda _, new: (new == "a.csv") == (cut_at == "second rename"))
        await event.fail(overwrite="yes")
        assert sorted(remote.files().values()) == [b"content", b"old"]
    await event.push("b", overwrite="yes")
    assert remote.files() == {"a.csv": b"content"} and len(remote.closed) == 1


@pytest.mark.soak
@pytest.mark.parametrize("is_cut", [False, True])
async def test_the_old_file_is_restored_if_the_new_one_cannot_be_renamed(remote: Partner, is_cut: bool) -> None:
    def refuse_ours(old: str, _: str) -> None:
        if old in remote.closed:
            raise SFTPPermissionDenied("no")

    (remote.root / "a.csv").write_text("old")
    remote.hooks = {"rename": refuse_ours, "posix-rename": refuse_ours}
    event = Event(remote)
    if is_cut:
        remote.cut("renamed")
        await event.fail(overwrite="yes")
    await event.fail("temporary=no", final=True, overwrite="yes")
    assert remote.files() == {"a.csv": b"old"}


@pytest.mark.soak
async def test_the_old_file_stays_in_place_if_a_drop_box_discards_the_new_one(remote: Partner) -> None:
    def discard(old: str, _: str) -> None:
        remote.collect(old)
        raise SFTPPermissionDenied("no")

    (remote.root / "a.csv").write_text("old")
    remote.hooks = {"posix-rename": discard, "rename": lambda *names: renames.append(names)}
    renames: list[object] = []
    await Event(remote).fail("refused to replace", final=True, overwrite="yes")
    assert remote.files() == {"a.csv": b"old"} and not renames


@pytest.mark.soak
async def test_a_temporary_file_that_is_collected_at_close_is_a_final_failure(remote: Partner) -> None:
    remote.hooks["closed"] = remote.collect
    await Event(remote).fail("disappeared.*temporary=no", final=True)


async def test_another_member_does_not_send_a_vanished_file_again(remote: Partner) -> None:
    remote.cut("rename")
    await (event := Event(remote)).fail()
    remote.collect(*remote.files())
    await event.fail("disappeared", final=True, member="b")
    assert len(remote.closed) == 1 and event.commits[-1] == ""


@pytest.mark.soak
async def test_an_incomplete_file_that_the_server_discarded_is_sent_again(remote: Partner) -> None:
    remote.cut_after(CUT_BYTES)
    await (event := Event(remote, LARGE)).fail()
    remote.collect(*remote.files())
    await event.push()
    assert remote.files() == {"a.csv": LARGE}


@pytest.mark.soak
@pytest.mark.parametrize("is_readable", [True, False])
@pytest.mark.parametrize("overwrite", ["no", "yes"])
@pytest.mark.parametrize("temporary", ["yes", "no"])
async def test_a_delivery_that_was_not_reported_is_not_repeated(
    remote: Partner, is_readable: bool, overwrite: str, temporary: str
) -> None:
    if not is_readable:
        remote.refuse(SFTPPermissionDenied, "open to read", "reopen")
    event = Event(remote)
    for member in "ab":
        await event.push(member, overwrite=overwrite, temporary=temporary)
    assert remote.files() == {"a.csv": b"content"} and len(remote.closed) == 1


async def test_without_a_temporary_name_the_partner_may_collect_the_file_at_close(remote: Partner) -> None:
    remote.refuse(SFTPOpUnsupported, "rename", "posix-rename")
    remote.hooks["closed"] = remote.collect
    await Event(remote).push(temporary="no")
    assert remote.closed == ["a.csv"] and remote.written_bytes == len(b"content")


@pytest.mark.soak
async def test_a_collected_file_whose_close_was_not_answered_is_not_sent_again(remote: Partner) -> None:
    remote.cut("closed")
    await (event := Event(remote)).fail(temporary="no")
    remote.collect("a.csv")
    await event.fail("not confirmed", final=True, temporary="no")
    assert remote.closed == ["a.csv"]


@pytest.mark.soak
@pytest.mark.parametrize("step", ["opened", "write"])
async def test_an_empty_leftover_under_the_real_name_is_repaired(remote: Partner, step: str) -> None:
    remote.cut(step)
    await (event := Event(remote)).fail(temporary="no")
    await event.push("b", temporary="no")
    assert remote.files() == {"a.csv": b"content"}


@pytest.mark.soak
@pytest.mark.parametrize("is_readable", [True, False])
@pytest.mark.parametrize("cut_bytes", [None, 0, LATE_CUT_BYTES])
async def test_a_push_without_a_temporary_name_does_not_overwrite_another_file(
    remote: Partner, is_readable: bool, cut_bytes: int | None
) -> None:
    event = Event(remote, LARGE * 3)
    if not is_readable:
        remote.refuse(SFTPPermissionDenied, "open to read")
    if cut_bytes is not None:
        remote.cut_after(cut_bytes)
        await event.fail(temporary="no")
    theirs = {None: LARGE[:1000], 0: b"x" * (8 << 20), LATE_CUT_BYTES: b"theirs"}[cut_bytes]
    (remote.root / "a.csv").write_bytes(theirs)
    await event.fail("overwrite=yes", temporary="no")
    assert remote.files() == {"a.csv": theirs}


@pytest.mark.soak
async def test_an_old_file_that_survived_a_cut_overwrite_is_not_continued(remote: Partner) -> None:
    def publish_old() -> None:
        (file := remote.root / "a.csv").write_bytes(b"x" * len(LARGE))
        os.utime(file, (1, 1))

    publish_old()
    remote.refuse(SFTPPermissionDenied, "open to read")
    remote.cut_after(CUT_BYTES)
    await (event := Event(remote, LARGE)).fail(temporary="no", overwrite="yes")
    publish_old()
    await event.push(temporary="no", overwrite="yes")
    assert remote.files() == {"a.csv": LARGE}


@pytest.mark.soak
@pytest.mark.parametrize("failing", ["content", "save_progress"])
async def test_a_file_is_not_closed_after_an_error_in_the_cluster(remote: Partner, failing: str) -> None:
    async def content() -> AsyncGenerator[bytes]:
        yield LARGE[:CUT_BYTES]
        raise RaftmftError("a chunk is missing")

    async def save_progress(text: str) -> None:
        if "closing" in text:
            raise RaftmftError("no quorum")
        event.commits.append(text)

    event = Event(remote, LARGE)
    broken: dict[str, Any] = {failing: {"content": content, "save_progress": save_progress}[failing]}
    with pytest.raises(RaftmftError):
        await do("push", replace(event.job(), **broken), **remote.options, temporary="no")
    assert not remote.closed
    await event.push(temporary="no")
    assert remote.files() == {"a.csv": LARGE}


@pytest.mark.parametrize(
    ("temporary", "is_readable", "saves_progress"),
    [
        ("no", False, True),
        soak("no", True, True),
        soak("yes", False, True),
        soak("yes", True, True),
        soak("yes", True, False),
    ],
)
async def test_a_cut_upload_is_resumed(
    remote: Partner, temporary: str, is_readable: bool, saves_progress: bool
) -> None:
    if not is_readable:
        remote.refuse(SFTPPermissionDenied, "open to read")
    remote.cut_after(LATE_CUT_BYTES)
    await (event := Event(remote, LARGE * 3, saves_progress)).fail(temporary=temporary)
    await event.push("b" if saves_progress else "a", temporary=temporary)
    assert remote.files() == {"a.csv": event.data} and remote.written_bytes <= len(event.data) + MAX_REPEATED_BYTES
    assert len(event.commits) <= 5


@pytest.mark.soak
async def test_an_upload_is_resumed_after_a_timeout_without_reading_all_of_it_back(remote: Partner) -> None:
    event = Event(remote, LARGE * 3)
    token = trio.lowlevel.current_trio_token()
    remote.stalls_at_bytes = LATE_CUT_BYTES
    with trio.CancelScope() as timeout:
        remote.stalled = lambda: token.run_sync_soon(timeout.cancel)
        await event.push()
    await event.push(timeout="0s")
    assert remote.files() == {"a.csv": event.data} and remote.written_bytes <= len(event.data) + MAX_REPEATED_BYTES
    assert remote.read_bytes <= MAX_REPEATED_BYTES


@pytest.mark.soak
@pytest.mark.parametrize("damage", ["hole", "tail", "longer", "content", "unreadable content"])
async def test_a_leftover_that_differs_is_not_trusted(remote: Partner, damage: str) -> None:
    remote.cut_after(CUT_BYTES)
    await (event := Event(remote, LARGE)).fail()
    [(name, data)] = remote.files().items()
    damaged = {"hole": data[:70_000] + bytes(100) + data[70_100:], "tail": data + b"torn", "longer": LARGE + b"x"}
    (remote.root / name).write_bytes(damaged.get(damage, data))
    if "content" in damage:
        event.data = LARGE[::-1]
    if "unreadable" in damage:
        remote.refuse(SFTPPermissionDenied, "open to read")
    await event.push("b")
    assert remote.files() == {"a.csv": event.data}


@pytest.mark.soak
@pytest.mark.parametrize("offsets", ["truncated", "appended", "refused", "no reopen"])
@pytest.mark.parametrize("temporary", ["yes", "no"])
async def test_a_server_that_cannot_write_at_an_offset_gets_the_whole_file(
    remote: Partner, offsets: str, temporary: str
) -> None:
    remote.cut_after(CUT_BYTES)
    await (event := Event(remote, LARGE)).fail(temporary=temporary)
    [(name, data)] = remote.files().items()
    (remote.root / name).write_bytes(data + bytes(10))
    remote.offsets = offsets
    if offsets == "no reopen":
        remote.refuse(SFTPOpUnsupported, "reopen")
    await event.push(temporary=temporary)
    assert remote.files() == {"a.csv": LARGE} and len(remote.closed) == 1


async def test_a_server_that_signs_only_with_sha1_needs_an_option(listen: Any, remote: Partner) -> None:
    key = asyncssh.generate_private_key("ssh-rsa", key_size=1024)
    remote.options = {"user": "u", "host_key": key.get_fingerprint(), "key": key.export_private_key().decode()}
    remote.options["server"] = listen(
        lambda _: asyncssh.listen(
            "127.0.0.1",
            0,
            server_host_keys=[key],
            server_host_key_algs=["ssh-rsa"],
            signature_algs=["ssh-rsa"],
            gss_host=None,
            authorized_client_keys=asyncssh.import_authorized_keys(key.export_public_key().decode()),
            sftp_factory=lambda channel: Files(channel, remote),
        )
    )
    await (event := Event(remote)).fail("set ssh_rsa=yes")
    await event.push(ssh_rsa="yes")
    assert remote.files() == {"a.csv": b"content"}
