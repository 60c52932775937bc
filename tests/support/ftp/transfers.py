"""Steps of FTP transfers, and what the fake node has recorded about them."""

from __future__ import annotations

import os
import ssl

from tests.support.worker.fake_node import wait_for

VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]
BIG = os.urandom(2_500_000)


def without_handshake(ftp, command, end=lambda data: None):
    """Returns the last reply after the client has closed the data connection without a handshake."""
    with ftp.data_socket() as data:
        assert ftp.ask(command).startswith("150")
        end(data)
    return ftp.reply()


def failures(node, name):
    return [note for op, note in node.notes if op == "failure.report" and note.path == (name,)]


def next_ending(node, known):
    """Returns how the next download ends. `known` is the number of earlier ones."""
    return wait_for("the end", lambda: endings(node)[known:])[0]


def endings(node):
    return [note.ending for op, note in node.notes if op == "read.end"]


def wait_for_bytes(ftp, size):
    wait_for("the bytes", lambda: ftp.ask("STAT").startswith(f"213 {size} "))
