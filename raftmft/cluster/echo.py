"""Verifies a joining host's advertised address: the host sends a random value to anyone who connects to it."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import NoReturn

import trio

from raftmft.errors import RaftmftError
from raftmft.text.addresses import address_text

WORD_BYTES = 16
LIMIT_S = 3.0
PAUSE_S = 0.02


async def say(listening: socket.socket, word: bytes) -> NoReturn:
    """Runs on the joining host: sends `word` to everyone who connects, until cancelled."""
    while True:
        await trio.lowlevel.wait_readable(listening)
        with suppress(OSError):
            connection, _ = listening.accept()
            with connection:
                connection.send(word, socket.MSG_DONTWAIT)
        await trio.sleep(PAUSE_S)


async def check(host: str, port: int, word: bytes) -> None:
    """Runs on the member: connects without sending anything, and raises RaftmftError unless it receives `word`."""
    problem = "no answer"
    with trio.move_on_after(LIMIT_S):
        try:
            async with await trio.open_tcp_stream(host, port) as stream:
                problem = "a different service answered"
                if await stream.receive_some(WORD_BYTES) == word:
                    return
        except socket.gaierror, UnicodeError:
            problem = "unknown host name"
        except OSError, OverflowError, trio.BrokenResourceError:
            problem = "no connection"
    raise RaftmftError(
        f"the cluster cannot reach this host at {address_text(host, port)} ({problem}): check "
        "--advertise, --listen and the firewall; the token is still valid. If the address will only "
        "work later, add --no-check"
    )
