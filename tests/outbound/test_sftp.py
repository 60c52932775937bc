"""The SFTP client with the dialects and faults of servers."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import asyncssh
import pytest
from asyncssh import constants as sftp
from asyncssh.packet import String, UInt32

from raftmft.outbound.remote.base import Changed, LoginRefused, RemoteEntry, RemoteError, Truncated
from raftmft.outbound.remote.clients import connect
from raftmft.outbound.remote.sftp import SftpRemote
from tests.support.partners.directories import on_sshd
from tests.support.partners.scripted_sftp import MTIME, ScriptedSftp, status
from tests.support.repository.servers import Sshd

pytestmark = pytest.mark.slow

A = RemoteEntry(b"a", False, 7, MTIME)
DIRECTORY = RemoteEntry(b"directory", True, 0, None)


@pytest.fixture
def server() -> Iterator[ScriptedSftp]:
    with ScriptedSftp() as scripted:
        scripted.files |= {b"a": b"content", b"directory": None}
        yield scripted


def assert_pulled(server: ScriptedSftp, file: RemoteEntry = A) -> None:
    with closing(connect(server.endpoint)) as remote:
        remote.check_directory()
        assert list(remote.entries(b"")) == [file, DIRECTORY]
        assert b"".join(remote.read(b"a", file)) == b"content"
        remote.delete(b"a", file)
        assert remote.stat(b"a") is None and b"a" not in server.files


def test_the_banner_and_the_version_line_may_have_any_encoding(tmp_path: Path) -> None:
    (tmp_path / "banner").write_bytes("Accès réservé\n".encode("latin-1"))
    with Sshd(tmp_path, settings=[f"Banner {tmp_path}/banner", "VersionAddendum Société"]) as sshd:
        with closing(connect(on_sshd(sshd).endpoint)) as remote:
            assert list(remote.entries(b"")) == []


def test_the_password_is_sent_once_to_a_prompt_in_any_language(server: ScriptedSftp) -> None:
    server.prompt = "Contraseña: ".encode("latin-1")
    assert_pulled(server)
    server.answers.clear()
    with pytest.raises(LoginRefused, match="refused the login"):
        connect(replace(server.endpoint, password="wrong"))
    assert server.answers == ["wrong"]


@pytest.mark.parametrize("reason", ["Too many authentication failures", "Too many connections"])
def test_a_disconnect_is_a_refused_login_if_it_says_so(server: ScriptedSftp, monkeypatch, reason: str) -> None:
    def disconnect(*_: object) -> None:
        raise asyncssh.ProtocolError(reason)

    monkeypatch.setattr("tests.support.partners.scripted_sftp._Login.validate_kbdint_response", disconnect)
    with pytest.raises(RemoteError, match=reason) as error:
        connect(server.endpoint)
    assert isinstance(error.value, LoginRefused) == ("authentication" in reason)


@pytest.mark.parametrize("text", [b"", String(b"non trouv\xe9"), String(b"\xe9") + String(b"fran\xe7ais")])
def test_a_status_may_have_any_encoding_and_a_reply_may_be_padded(server: ScriptedSftp, text: bytes) -> None:
    server.status_text = text
    server.padding = b"\0"
    server.extensions = String("limits@openssh.com") + String("1")  # which it then refuses
    server.end_of_listing = sftp.FXP_NAME, UInt32(0)
    assert_pulled(server)


@pytest.mark.parametrize(
    "listed", [0, sftp.FILEXFER_ATTR_SIZE, sftp.FILEXFER_ATTR_SIZE | sftp.FILEXFER_ATTR_PERMISSIONS]
)
def test_attributes_that_a_listing_lacks_are_requested(server: ScriptedSftp, listed: int) -> None:
    server.listed_flags = listed
    assert_pulled(server)


@pytest.mark.parametrize("code", [sftp.FX_NO_SUCH_FILE, sftp.FX_PERMISSION_DENIED, sftp.FX_OP_UNSUPPORTED])
def test_a_file_is_pulled_from_a_server_without_stat_or_attributes(server: ScriptedSftp, code: int) -> None:
    server.listed_flags = 0
    server.stat_refusal = code
    assert_pulled(server, RemoteEntry(b"a", False, 0, None))


def test_a_listing_that_ends_with_an_error_is_truncated(server: ScriptedSftp) -> None:
    server.end_of_listing = status(sftp.FX_FAILURE, String("I/O error"))
    with closing(connect(server.endpoint)) as remote:
        entries = remote.entries(b"")
        assert [next(entries), next(entries)] == [A, DIRECTORY]
        with pytest.raises(Truncated, match="is incomplete: .*I/O error"):
            next(entries)
        assert remote.stat(b"a") == A


def requests_of(server: ScriptedSftp) -> list[int]:
    kinds = []
    answer = server.answer

    def record(kind, packet):
        kinds.append(kind)
        return answer(kind, packet)

    server.answer = record
    return kinds


def test_the_next_file_is_checked_with_the_current_one(server: ScriptedSftp) -> None:
    server.files[b"b"] = b"content"
    kinds = requests_of(server)
    with closing(SftpRemote(server.endpoint, lambda *_: None, max_early_stat_s=math.inf)) as remote:
        remote.announce(b"b")
        assert b"".join(remote.read(b"a", A)) == b"content"
        assert kinds[-3:] == [sftp.FXP_CLOSE, sftp.FXP_LSTAT, sftp.FXP_LSTAT]
        kinds.clear()
        assert b"".join(remote.read(b"b", A._replace(name=b"b"))) == b"content"
    assert kinds == [sftp.FXP_OPEN, sftp.FXP_READ, sftp.FXP_READ, sftp.FXP_CLOSE, sftp.FXP_LSTAT]


def test_an_old_check_does_not_let_a_changed_file_be_opened(server: ScriptedSftp) -> None:
    server.files[b"b"] = b"content"
    kinds = requests_of(server)
    with closing(SftpRemote(server.endpoint, lambda *_: None, max_early_stat_s=0)) as remote:
        remote.announce(b"b")
        assert b"".join(remote.read(b"a", A)) == b"content"
        server.files[b"b"] = b"content and more"
        with pytest.raises(Changed):
            list(remote.read(b"b", A._replace(name=b"b")))
    assert kinds.count(sftp.FXP_OPEN) == 1
