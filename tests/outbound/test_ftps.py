"""The FTPS client with the dialects and faults of servers."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

import pytest

from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import (
    CannotResume,
    ConnectionStep,
    FileError,
    NotFound,
    Remote,
    RemoteEntry,
    RemoteError,
    Truncated,
)
from raftmft.outbound.remote.clients import connect
from tests.support.partners.directories import DirectoryPartner
from tests.support.partners.scripted import HOST, MTIME, ScriptedServer, Session, server_context

pytestmark = pytest.mark.slow

CONTENT = b"0123456789"
A = RemoteEntry(b"a", False, len(CONTENT), MTIME)


@pytest.fixture
def server() -> Iterator[ScriptedServer]:
    with ScriptedServer() as scripted:
        scripted.files["/a"] = CONTENT
        yield scripted


@pytest.fixture
def remote(server: ScriptedServer) -> Iterator[Remote]:
    with closing(connect(server.endpoint)) as opened:
        yield opened


def read(remote: Remote, offset: int = 0) -> bytes:
    return b"".join(remote.read(b"a", A, offset))


@pytest.mark.parametrize("style", ["mlsd", "unix", "dos", "other"])
def test_every_format_of_listings_gives_the_same_entries(server: ScriptedServer, style: str) -> None:
    server.style = style
    server.files |= {"/12 Jan 5 2001 b; c": b"", "/sub dir/c": b""}
    server.directories.add("/empty")
    with closing(connect(server.endpoint)) as remote:
        entries = list(remote.entries(b""))
        assert entries == [
            RemoteEntry(b"12 Jan 5 2001 b; c", False, 0, MTIME),
            A,
            RemoteEntry(b"sub dir", True, 0, None),
        ]
        assert [remote.stat(entry.name) for entry in entries] == entries
        assert list(remote.entries(b"empty")) == [] and remote.stat(b"sub dir/missing") is None
        with pytest.raises(NotFound):
            list(remote.entries(b"missing/too"))


def test_pasv_is_used_from_the_moment_that_the_port_of_epsv_is_blocked(server: ScriptedServer, remote: Remote) -> None:
    with socket.socket() as blocked:
        blocked.bind((HOST, 0))
        server.script["EPSV"] = f"229 Passive (|||{blocked.getsockname()[1]}|)"
        server.script["PASV"] = lambda session, _: "227 Passive (127,0,0,1,{},{})".format(
            *divmod(session.listener.getsockname()[1], 256)
        )
        with closing(remote.read(b"a", A)) as abandoned:  # which ends the control connection
            next(abandoned)
        assert read(remote) == CONTENT
    assert server.commands.count("EPSV") == 1 and len(server.sessions) == 2


def test_pasv_is_tried_if_the_connection_of_epsv_does_not_arrive(server: ScriptedServer, remote: Remote) -> None:
    def pasv(session: Session, _: str) -> str:
        del server.script["RETR"]
        session.do_EPSV("")
        return "227 Passive (127,0,0,1,{},{})".format(*divmod(session.listener.getsockname()[1], 256))

    server.script = {"RETR": "425 No data connection", "PASV": pasv}
    assert read(remote) == CONTENT


def test_epsv_is_used_again_if_the_server_has_no_pasv(server: ScriptedServer, remote: Remote) -> None:
    server.script = {"RETR": "425 No data connection", "PASV": "522 Use EPSV with IPv6"}
    with pytest.raises(RemoteError):
        read(remote)
    del server.script["RETR"]
    assert read(remote) == CONTENT


def test_an_unusual_greeting_and_auth_ssl_are_accepted(server: ScriptedServer) -> None:
    server.greeting = "\r\n220-Société\r\n2200 Main Street\r\n220 Ready\r\n"
    server.script["AUTH"] = lambda session, name: session.do_AUTH(name) if name == "SSL" else "504 Unknown"
    with closing(connect(server.endpoint)) as remote:
        assert read(remote) == CONTENT


def test_the_address_in_the_reply_to_pasv_is_ignored(server: ScriptedServer, remote: Remote) -> None:
    def pasv(session: Session, _: str) -> str:  # nothing listens at that address
        return "227 Passive (127,0,0,2,{},{})".format(*divmod(session.listener.getsockname()[1], 256))

    server.script = {"EPSV": "500 Unknown", "PASV": pasv}
    assert read(remote) == CONTENT


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_each_data_connection_reuses_the_tls_session(server: ScriptedServer, version: ssl.TLSVersion) -> None:
    def retr(session: Session, _: str) -> str:
        with session.accept() as data:  # as IIS, without close_notify
            data.sendall(CONTENT)
            return "226 Done" if data.session_reused else "522 Session reuse required"

    server.context.maximum_version = version
    server.script["RETR"] = retr
    with closing(connect(server.endpoint)) as remote:
        assert [read(remote) for _ in range(3)] == [CONTENT] * 3


def test_a_data_connection_must_have_the_pinned_certificate(server: ScriptedServer) -> None:
    with pytest.raises(RemoteError) as unknown:
        connect(replace(server.endpoint, ca="", fingerprints=["0" * 64]))
    with closing(connect(replace(server.endpoint, ca="", fingerprints=[unknown.value.presented]))) as remote:
        assert read(remote) == CONTENT
        server.context = server_context()
        with pytest.raises(RemoteError, match="not the pinned one"):
            read(remote)


def test_a_truncated_download_fails_although_the_server_reports_success(server: ScriptedServer, remote: Remote) -> None:
    server.script["RETR"] = lambda session, _: session.send(CONTENT[:4], is_cut=True)
    with pytest.raises(FileError, match="sent 4 of the 10 bytes"):
        read(remote)


@pytest.mark.parametrize("reply", ["350 Ignored", "502 Not implemented"])
def test_a_server_that_cannot_resume_is_recognized(server: ScriptedServer, remote: Remote, reply: str) -> None:
    server.script["REST"] = reply
    with pytest.raises(CannotResume):
        read(remote, 4)
    assert read(remote) == CONTENT


def test_a_file_that_the_server_removes_after_sending_it_is_taken(server: ScriptedServer, remote: Remote) -> None:
    server.script["RETR"] = lambda session, path: session.send(server.files.pop(path))
    assert read(remote) == CONTENT


def test_the_control_connection_may_end_during_a_transfer_or_a_pause(server: ScriptedServer, remote: Remote) -> None:
    server.script["RETR"] = lambda session, _: session.hang_up(session.send(CONTENT))
    assert read(remote) == CONTENT
    is_pausing = threading.Event()

    def time_out_afterwards(session: Session, path: str) -> None:
        del server.script["MLST"]
        session.reply(session.do_MLST(path))
        is_pausing.wait(60)
        session.reply("421 Timeout")
        session.hang_up()

    server.script["MLST"] = time_out_afterwards
    assert remote.stat(b"a") == A
    is_pausing.set()
    server.wait_until_idle()
    assert remote.stat(b"a") == A and len(server.sessions) == 3


def test_a_cut_listing_is_requested_again(server: ScriptedServer, remote: Remote) -> None:
    def cut_once(session: Session, _: str) -> str:
        del server.script["MLSD"]
        return session.send(b"", is_cut=True)

    server.script["MLSD"] = cut_once
    assert list(remote.entries(b"")) == [A]
    server.sends_close_notify = False
    assert list(remote.entries(b"")) == [A]
    server.script["MLSD"] = lambda session, _: session.send(b"type=file;size=10; a\r\ntype=file;size=3; beginn")
    with pytest.raises(Truncated, match="cut off"):
        list(remote.entries(b""))


@pytest.mark.parametrize("reply", ["550 Permission denied", "450 Busy", "550 Not found or access denied", "421 Bye"])
def test_a_refusal_or_an_outage_is_not_a_missing_file(server: ScriptedServer, remote: Remote, reply: str) -> None:
    server.files["/not found/a"] = CONTENT
    server.script = dict.fromkeys(("MLST", "CWD"), reply)
    for operation in (lambda: remote.stat(b"not found/a"), lambda: list(remote.entries(b"not found"))):
        with pytest.raises(RemoteError) as failure:
            operation()
        assert not isinstance(failure.value, NotFound)


def test_what_vsftpd_may_not_read_is_neither_missing_nor_empty(ftps_partner: DirectoryPartner) -> None:
    modes = {"closed": 0, "blind": 0o100, "secret": 0}
    for path in ("closed/a", "blind/a", "secret"):
        ftps_partner.put(path, CONTENT)
    for name, mode in modes.items():
        (ftps_partner.directory / name).chmod(mode)
    with closing(connect(ftps_partner.endpoint)) as remote:
        secret = remote.stat(b"secret")
        assert secret is not None
        for operation in (
            lambda: remote.stat(b"closed/a"),
            lambda: list(remote.entries(b"closed")),
            lambda: list(remote.entries(b"blind")),
            lambda: next(remote.read(b"secret", secret)),
        ):
            with pytest.raises(FileError, match="refuses to .* rights"):
                operation()
    for name in modes:
        (ftps_partner.directory / name).chmod(0o700)


def test_a_name_cannot_add_a_command(server: ScriptedServer, remote: Remote) -> None:
    server.style = "dos"
    server.script["MLSD"] = lambda session, _: session.send(b"type=file; x\rDELE /a\r\ntype=file; y\nDELE a\r\n")
    entries = list(remote.entries(b""))
    assert ["line break" in entry.left_out for entry in entries] == [True, True]
    for entry in entries:
        with pytest.raises(FileError, match="line break"):
            remote.delete(entry.name, entry)
    with pytest.raises(RemoteError, match="line break"):
        connect(replace(server.endpoint, password="x\r\nDELE /a"))
    assert not [command for command in server.commands if "DELE" in command]


def test_plaintext_after_the_reply_to_auth_is_discarded(server: ScriptedServer) -> None:
    server.script["AUTH"] = lambda session, _: session.do_AUTH("", "234 Proceed\r\n230 Forged")
    with pytest.raises(RemoteError, match=r"refused the login of u \(530 \*\*\* is wrong\)"):
        connect(replace(server.endpoint, password="secret"))


def test_nothing_is_sent_without_tls(server: ScriptedServer) -> None:
    server.script = {"AUTH": "502 Not implemented"}
    with pytest.raises(RemoteError, match="does not offer TLS"):
        connect(server.endpoint)
    assert server.commands == ["AUTH TLS", "AUTH SSL"]
    server.script = {"PROT": "536 Not supported"}
    with pytest.raises(RemoteError, match="does not encrypt data"):
        connect(server.endpoint)


@pytest.mark.parametrize(
    ("piece", "cause"),
    [(b"250-more\r\n" * 1000, "does not end"), (b"x" * 10_000, "too long"), (b"150 Soon\r\n", "do not end")],
)
def test_an_endless_reply_is_cut_off(server: ScriptedServer, remote: Remote, piece: bytes, cause: str) -> None:
    def endless(session: Session, _: str) -> None:
        while True:
            session.request.sendall(piece)

    server.script["MLST"] = endless
    with pytest.raises(RemoteError, match=cause):
        remote.stat(b"a")


@pytest.mark.parametrize(("pause_s", "piece", "cause"), [(0, b"x" * 10_000, "more than"), (0.01, b"x", "too slow")])
def test_an_endless_or_dripping_listing_is_cut_off(
    server: ScriptedServer, remote: Remote, pause_s: float, piece: bytes, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def endless(session: Session, _: str) -> None:
        with session.accept() as data:
            while not threading.Event().wait(pause_s):
                data.sendall(piece)

    server.script["MLSD"] = endless
    monkeypatch.setattr(checks, "MAX_LISTING_BYTES", 1 << 20)
    if pause_s:
        remote._control._endpoint = replace(server.endpoint, stall_limit_s=0.3)  # only for data connections
    with pytest.raises(RemoteError, match=cause) as failure:
        list(remote.entries(b""))
    assert failure.value.step == ConnectionStep.LIST if pause_s else isinstance(failure.value, Truncated)
