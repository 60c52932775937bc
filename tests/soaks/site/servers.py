"""The servers that the site depends on. The cluster reaches each through a line that can fail."""

from __future__ import annotations

import asyncio
import logging
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from socketserver import ThreadingTCPServer
from urllib.parse import urlsplit

from raftmft.features.pulls.claims import split_claim
from tests.soaks.site.as2_partner import As2Partner
from tests.soaks.site.ledger import Ledger
from tests.support.as2.peers import PYAS2LIB, running_peer
from tests.support.cluster.lines import ServerLine
from tests.support.mailbox import Mailbox
from tests.support.repository.servers import HOST, Sshd, private_file
from tests.support.rules.icap_scanner import Scanner
from tests.support.rules.recording_partner import recording_partner

VIRUS = b"a sneeze"
"""The scanner refuses files that contain this."""
LEFTOVER_AGE_S = 30


class FailingLine(ServerLine):
    _is_hanging = False

    @contextmanager
    def outage(self, *, hanging: bool) -> Iterator[None]:
        """Refuses connections, or accepts them and never answers."""
        if hanging:
            self._is_hanging = True
            self.drop_connections()
        else:
            self._reset(listening=False)
        try:
            yield
        finally:
            self._is_hanging = False
            self._reset(listening=True)

    def _reset(self, *, listening: bool) -> None:
        async def reset() -> None:
            self._accepting.cancel()
            await asyncio.wait([self._accepting])
            self.open.clear()
            if listening:
                self._listener.listen()
                self._accepting = asyncio.create_task(self._accept())
            else:
                self._listener.shutdown(socket.SHUT_RD)  # keeps the port

        asyncio.run_coroutine_threadsafe(reset(), self._loop).result()

    async def _serve(self) -> None:
        self._loop, self._accepting = asyncio.get_running_loop(), asyncio.create_task(self._accept())
        await asyncio.to_thread(self._stop.wait)

    async def _connect(self, near: socket.socket) -> None:
        with near:
            await (asyncio.Future() if self._is_hanging else super()._connect(near))


class _Scanner(Scanner):
    def handle(self) -> None:
        with suppress(ValueError, ConnectionError):  # the request was interrupted
            super().handle()


class Servers:
    """Starts the servers, which run until `stack` is closed. What they receive goes to the ledger."""

    def __init__(self, stack: ExitStack, folder: Path, ledger: Ledger, take_port: Callable[[], int]) -> None:
        self._ledger = ledger
        self.bank = stack.enter_context(recording_partner(folder / "bank"))
        self.bank.on_file = self._receive_at_bank
        for directory in ("in", "out", "lists", "exports"):
            (self.bank.root / directory).mkdir()
        self.retailer = stack.enter_context(running_peer(PYAS2LIB, folder))
        self.as2 = As2Partner(self.retailer, ledger)
        logging.getLogger("mail.log").disabled = True  # aiosmtpd logs every login and every lost connection
        self.mail = stack.enter_context(Mailbox("starttls"))
        backup = stack.enter_context(Sshd(folder / "backup"))
        ports = {
            "bank": _port_of(self.bank.address),
            "retailer": urlsplit(self.retailer.url).port,
            "scanner": _start_scanner(stack),
            "mail": _port_of(self.mail.server),
            "backup": backup.port,
        }
        self.lines = {name: stack.enter_context(FailingLine(port, port=take_port())) for name, port in ports.items()}
        target = backup.target()
        self.backup_arguments = (
            *(word.replace(target.address, self.address("backup")) for word in target.arguments),
            "--passphrase-file",
            str(private_file(folder / "backup.pass", "correct horse battery\n")),
        )

    def address(self, server: str) -> str:
        return f"{HOST}:{self.lines[server].port}"

    def collect_leftovers(self) -> None:
        """The bank eventually also collects the payment files that no marker has followed."""
        for file in self.bank.root.glob("in/[!.]*"):
            with suppress(FileNotFoundError):
                if file.stat().st_ctime < time.time() - LEFTOVER_AGE_S:
                    file.unlink()

    def _receive_at_bank(self, path: str, content: bytes) -> None:
        """The bank collects a batch at its marker, and the marker when the next batch begins."""
        if path.startswith("out/") and split_claim(path.encode())[1]:  # a pull job is removing the bank's own file
            return
        self._ledger.arrived("bank", path, content)
        if path.startswith("in/"):
            for file in self.bank.root.glob("in/*.xml" if path.endswith(".done") else "in/*.done"):
                file.unlink(missing_ok=True)


def _start_scanner(stack: ExitStack) -> int:
    server = stack.enter_context(ThreadingTCPServer((HOST, 0), _Scanner))
    server.daemon_threads = True
    server.may_answer = threading.Event()
    server.may_answer.set()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    return server.server_address[1]


def _port_of(address: str) -> int:
    return int(address.rpartition(":")[2])
