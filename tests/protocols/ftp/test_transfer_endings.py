"""What depends on how a data connection ends, in direct and in relayed sessions."""

import os
import socket
import struct

import pytest

from raftmft.wire.leases import DOWN, UP
from raftmft.wire.worker.bandwidth import Limited
from tests.support.ftp.client import connect
from tests.support.ftp.relaying import node
from tests.support.ftp.transfers import BIG, endings, failures, next_ending, wait_for_bytes
from tests.support.worker.fake_node import wait_for

pytestmark = pytest.mark.slow

__all__ = ["node"]


def test_a_partial_never_has_the_size_of_the_whole_file(node, ftp):
    """curl and lftp would take it for the file, send nothing, and report success."""
    ftp.cut("STOR all-sent", b"abc")
    assert ftp.size("all-sent") == 2
    assert ftp.cut("APPE all-sent", b"c").startswith("426") and ftp.size("all-sent") == 2
    assert ftp.put("APPE all-sent", b"c").startswith("226") and node.content("all-sent") == b"abc"


@pytest.mark.parametrize("how", ["abor", "hang-up"])
def test_an_upload_that_the_client_gives_up_is_not_published_despite_close_notify(node, ftp, how):
    with ftp.transfercmd(f"STOR {how}") as data:
        data.sendall(BIG[:100_000])
        wait_for_bytes(ftp, 100_000)
        ftp.tell("ABOR") if how == "abor" else ftp.close()
        with pytest.raises(OSError):
            data.unwrap()
            raise OSError("the server has read close_notify first")
    if how == "abor":
        assert [ftp.reply()[:3], ftp.reply()[:3], ftp.ask("QUIT")[:3]] == ["426", "226", "221"]
    node.wait_last_ended()
    assert (node.has(how), node.partials["anna", (how.encode(),)].size) == (False, 99_999)


@pytest.mark.parametrize("sign", ["reset", "record", "QUIT", "disconnected"])
def test_an_allowed_unclean_close_publishes_nothing_if_the_upload_looks_interrupted(node, sign):
    with connect(node.ftp_port, node.ftp_ca, "bert", "bert-secret") as ftp:
        with ftp.transfercmd(f"STOR {sign}") as data:
            data.sendall(b"abc")
            wait_for_bytes(ftp, 3)
            if sign == "reset":
                data.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif sign == "record":
                os.write(data.fileno(), b"\x17\x03\x03\x01\x00part")
            else:
                ftp.tell("QUIT") if sign == "QUIT" else ftp.close()
        assert sign in wait_for("the report", lambda: failures(node, sign.encode()))[0].detail
    assert (sign.encode(),) not in node.files["bert"]


def test_other_commands_wait_for_the_transfer(node, ftp):
    with ftp.transfercmd("STOR queued.part") as data:
        assert ftp.ask("NOOP") == "200 OK"
        ftp.tell("RNFR queued.part", "RNTO queued", "NOOP", "QUIT")
        data.sendall(b"abc")
        data.unwrap()
    assert [reply[:3] for reply in ftp.rest()] == ["226", "350", "250", "200", "221"]
    assert node.content("queued") == b"abc"


def test_abor_ends_a_transfer_that_waits_for_its_connection_or_for_bandwidth(node, ftp):
    ftp.put("STOR paced", b"abc")
    assert ftp.codes("EPSV", "RETR paced", "ABOR") + [int(ftp.reply()[:3])] == [229, 150, 426, 226]
    node.tell(Limited([(node.last_session, "anna", UP), (node.last_session, "anna", DOWN)]))
    for command in ("RETR paced", "STOR paced"):
        wants = sum(op == "rate.want" for op, _ in node.notes)
        with ftp.transfercmd(command) as data:
            data.sendall(b"new")
            wait_for("the wait", lambda wants=wants: sum(op == "rate.want" for op, _ in node.notes) > wants)
            assert [ftp.ask("ABOR")[:3], ftp.reply()[:3]] == ["426", "226"]
    node.tell(Limited([]))
    assert ftp.get("RETR paced") == b"abc"


def test_a_download_is_closed_only_when_the_client_has_read_all_of_it(node):
    for size, ending in ((30_000, "closed"), (1, "lost")):
        with connect(node.ftp_port, node.ftp_ca, "bert", "bert-secret") as ftp:
            ftp.put("STOR fetched", BIG[:30_000])
            wait_for("the earlier sessions", lambda: len(node.sessions) == 1)
            known = len(endings(node))
            with ftp.transfercmd("RETR fetched") as data, data.makefile("rb", 0) as file:
                assert ftp.reply().startswith("226") and ftp.ask("NOOP") and len(endings(node)) == known
                assert len(file.readall() if size > 1 else file.read(1)) == size
            assert next_ending(node, known) == ending
