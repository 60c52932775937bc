"""When, and whether, a client begins TLS on a data connection, in direct and in relayed sessions."""

import os
import socket
import struct

import pytest

from tests.support.ftp.client import connect
from tests.support.ftp.relaying import node
from tests.support.ftp.transfers import VERSIONS, endings, next_ending, without_handshake
from tests.support.readiness import readable
from tests.support.worker.fake_node import wait_for

pytestmark = pytest.mark.slow

__all__ = ["node"]


@pytest.mark.parametrize("version", VERSIONS)
def test_the_handshake_may_precede_the_command(node, version):
    content = os.urandom(30_000)
    with connect(node.ftp_implicit_port, node.ftp_ca, "anna", "anna-secret", is_implicit=True, version=version) as ftp:
        wait_for("the earlier sessions", lambda: len(node.sessions) == 1)
        with ftp.secure(ftp.data_socket()) as data:
            assert ftp.codes("RETR missing", "STOR early") == [550, 150]
            data.sendall(content)
            wait_for("the bytes", lambda: ftp.ask("STAT").startswith("213 30000 "))
            assert not readable(data), "an unread ticket would turn the close into a reset"
            data.unwrap()
        assert ftp.reply().startswith("226") and node.content("early") == content
        for size, ending in ((None, "closed"), (1, "lost")):
            known = len(endings(node))
            with ftp.secure(ftp.data_socket()) as data, data.makefile("rb", 0) as file:
                assert [ftp.ask("RETR early")[:3], ftp.reply()[:3]] == ["150", "226"]
                assert file.read(size or -1) == content[:size]
            assert next_ending(node, known) == ending
        with ftp.secure(ftp.data_socket()) as unused:
            ftp.ask("EPSV")
            wait_for("the close", lambda: readable(unused))


def test_an_empty_transfer_needs_no_handshake(node, ftp):
    ftp.mkd("vacant")
    commands = ("NLST vacant", "STOR vacant/flag", "STOR vacant/flag", "RETR vacant/flag", "NLST vacant")
    assert [without_handshake(ftp, command)[:3] for command in commands] == ["226"] * 4 + ["426"]
    assert node.content("vacant/flag") == b""


def test_a_connection_without_a_handshake_damages_nothing(node, ftp):
    def reset(data):
        data.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    ftp.put("STOR valuable", b"abc")
    ftp.cut("STOR begun", b"abc")
    for command in ("STOR valuable", "APPE begun"):
        assert "without a TLS handshake" in without_handshake(ftp, command)
    for end in (reset, lambda data: data.send(b"\x16\x03"), lambda data: data.send(b"plain")):
        assert without_handshake(ftp, "STOR never", end).startswith("425")
    with ftp.data_socket() as data:
        data.shutdown(socket.SHUT_WR)
        wait_for("the close", lambda: readable(data))
        assert [ftp.ask("STOR never")[:3], ftp.reply()[:3]] == ["150", "425"]
    assert (node.content("valuable"), node.has("begun"), node.has("never")) == (b"abc", False, False)
