"""Starts the worker processes and restarts them when they crash or hang. They exit within 1 s of their node.

A worker is started from the node's main thread. trio's process helpers would fork in a pool thread, and the
parent-death signal that a worker requests is tied to the thread that created it, not to the process (prctl(2)).
"""

from __future__ import annotations

import fcntl
import logging
import os
import signal
import socket
import subprocess
import sys
import termios
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from raftmft.coordination import scores
from raftmft.core.protocols import SFTP
from raftmft.errors import RaftmftError
from raftmft.interpreter import python_command
from raftmft.logs.lines import fields
from raftmft.node.workers.link import WorkerLink
from raftmft.node.workers.responder import Responder
from raftmft.polling import Poller
from raftmft.wire.preface import ACCEPTED, WORKER_SIZE
from raftmft.wire.worker import handover
from raftmft.wire.worker.control import Drain, Hello
from raftmft.wire.worker.logins import CutGateway, KillConnections, KillSession

log = logging.getLogger(__name__)

RESTART_PAUSE_S = 0.2
RESTART_PAUSE_MOST_S = 5.0
STEADY_AFTER_S = 10.0
LEAST_LIMIT_S = 1.0
"""The minimum time to log in that a connection has left when it reaches a worker."""
FORGOTTEN_AFTER_S = 300.0
"""Counts from the deadline at the hand-over, which the worker extends by the waits in the login queue."""
HANDOVER_LIMIT_S = 5.0
UNMEASURED_S = 3.0
"""About how long a relay or a data connection counts as a session. After that, its cost shows in the CPU use."""

# After so many calls of `check_progress` without progress (four per second), a worker counts as stalled, a warning is
# logged, and the worker is replaced.
STALLED_CHECKS = 4
LOGGED_CHECKS = 40
HUNG_CHECKS = 480

_ALLOCATOR = {"MALLOC_ARENA_MAX": "1", "MALLOC_MMAP_THRESHOLD_": str(1 << 20), "MALLOC_TRIM_THRESHOLD_": str(8 << 20)}
"""Makes glibc map each buffer of a megabyte separately, so that freeing it returns the memory to the kernel. By
default, freeing the first one raises glibc's threshold, and later ones leave space in the heap that is never returned:
at least 40 MiB in a worker with eight sessions (bench/transfer/memory.py). Packets stay below the threshold, and the
heap keeps some free space for them, because new pages for each packet would cost more than encrypting it.
"""
Handler = Callable[["Worker", Responder[Any]], None]


class Worker:
    """One worker process, with its link and hand-over socket.

    `sessions` maps the id of each session to its user. `half_open` maps the number of each connection that has not
    logged in yet to the client's address and the login deadline. `https_half_open` does the same for HTTPS connections
    whose first request has not arrived, and `ftp_half_open` for FTP. They are counted separately, so that a flood on
    one port cannot crowd out the logins on another.
    """

    def __init__(
        self,
        number: int,
        name: str,
        process: subprocess.Popen[bytes],
        link: WorkerLink,
        handover_socket: trio.socket.SocketType,
    ) -> None:
        self.number = number
        self.name = name
        self.process = process
        self.link = link
        self.handover_socket = handover_socket
        self.sessions: dict[int, str] = {}
        self.addresses: dict[int, str] = {}  # the client's address, by session id
        self.half_open: dict[int, tuple[str, float]] = {}
        self.https_half_open: dict[int, tuple[str, float]] = {}
        self.ftp_half_open: dict[int, tuple[str, float]] = {}
        self.relays: dict[int, trio.Event] = {}  # each is set when its relay has ended (listener/relays.py)
        self._handed_over = 0
        self._has_served_https = False
        self._extra_connections = 0
        self._handover_lock = trio.Lock()  # trio allows only one task at a time to wait on a socket
        self.bytes_in = self.bytes_out = 0

        # From the worker's last report.
        self.idle_sessions = 0
        self.cpu = 0.0
        self.lag_ms = 0

        self._unmeasured = scores.RecentCount(UNMEASURED_S)
        self._unread_bytes = self._checks_without_progress = 0
        self._has_sent_since_check = False
        self.worker_settings = -1  # the version of the settings that it uses (settings.py)
        self.limited: list[tuple[int, str, int]] = []  # the limited sessions last sent to it (services/bandwidth.py)

    def about(self, session: int) -> dict[str, Any]:
        """Returns the log fields for a session of this worker."""
        return {"session": session, "user": self.sessions.get(session, ""), "address": self.addresses.get(session, "")}

    @property
    def waiting(self) -> int:
        """The number of connections that have not logged in yet.

        The worker ends each one at its deadline and reports that. One that is not reported is eventually forgotten.
        """
        return _count_current(self.half_open)

    @property
    def https_waiting(self) -> int:
        """The number of HTTPS connections whose first request has not arrived."""
        return _count_current(self.https_half_open)

    @property
    def ftp_waiting(self) -> int:
        """The number of FTP connections that have not logged in yet."""
        return _count_current(self.ftp_half_open)

    @property
    def _known_connections(self) -> int:
        return len(self.sessions) + self.waiting + self.https_waiting + self.ftp_waiting

    @property
    def load(self) -> int:
        """The number of sessions and of connections that have not logged in yet, plus busy HTTPS connections."""
        return self._known_connections + self._extra_connections

    @property
    def counted_sessions(self) -> float:
        """What its sessions and its new connections of other kinds count for."""
        return scores.counted_sessions(self.load, self.idle_sessions) + self._unmeasured.at(trio.current_time())

    @property
    def busyness(self) -> float:
        """How short of CPU it is, from 0 to 1."""
        return scores.busyness(max(self.cpu, self.lag_ms / scores.FULL_LAG_MS))

    @property
    def is_stalled(self) -> bool:
        """Whether it has stopped taking connections. Its last report may then still say that it is idle."""
        return self._checks_without_progress >= STALLED_CHECKS

    def check_progress(self) -> None:
        """Checks whether the worker reads what it was handed, and kills it if it is hung. Call it periodically."""
        if not self._unread_bytes:
            return
        unread = int.from_bytes(fcntl.ioctl(self.handover_socket, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
        has_read = unread < self._unread_bytes or (unread == self._unread_bytes and self._has_sent_since_check)
        self._checks_without_progress = 0 if has_read else self._checks_without_progress + 1
        self._unread_bytes = unread
        self._has_sent_since_check = False
        if self._checks_without_progress == LOGGED_CHECKS:
            log.warning(
                "worker %d (process %d) does not respond; check the disk, or kill that process to replace it",
                self.number,
                self.process.pid,
                extra=fields(worker=self.number),
            )
        elif self._checks_without_progress == HUNG_CHECKS:
            log.error(
                "worker %d (process %d) is hung; killing it, which ends its sessions",
                self.number,
                self.process.pid,
                extra=fields(worker=self.number),
            )
            self.process.kill()

    def note_busy(self, connections: int) -> None:
        """Records the number of busy connections in the worker's report.

        Many HTTPS connections may share one session, so those that exceed the sessions are added to the load.
        """
        if self._has_served_https:
            self._extra_connections = max(0, connections - self._known_connections)

    async def hand_over(
        self,
        connection: socket.socket,
        address: str,
        deadline: float,
        protocol: str = SFTP,
        identification: bytes = b"",
        gateway: str = "",
    ) -> None:
        """Passes an accepted connection to the worker, and closes this process's copy.

        The worker ends the connection if it has not logged in by `deadline`. Raises OSError if the worker is gone.
        """
        self._has_served_https |= protocol != SFTP
        await self._pass_connection(
            connection,
            address,
            deadline,
            self.half_open if protocol == SFTP else self.https_half_open,
            partial(handover.NewConnection, protocol=protocol, identification=identification, gateway=gateway),
        )

    async def hand_over_ftp(
        self,
        connection: socket.socket,
        address: str,
        deadline: float,
        *,
        is_implicit: bool,
        server_host: str,
        is_proxied: bool,
        session: bytes = b"",
        is_acknowledged: bool = False,
        gateway: str = "",
    ) -> None:
        """Like `hand_over`, for an FTP control connection. A relayed one has the `session` of its preface."""
        await self._pass_connection(
            connection,
            address,
            deadline,
            self.ftp_half_open,
            partial(
                handover.NewFtpConnection,
                is_implicit=is_implicit,
                server_host=server_host,
                is_proxied=is_proxied,
                session=session,
                acknowledgment=self.ftp_acknowledgment if session and not is_acknowledged else b"",
                gateway=gateway,
            ),
        )

    @property
    def ftp_acknowledgment(self) -> bytes:
        """What a member or gateway is sent if this worker will serve the FTP session that it relays."""
        return ACCEPTED + self.number.to_bytes(WORKER_SIZE)

    async def _pass_connection(
        self,
        connection: socket.socket,
        address: str,
        deadline: float,
        half_open: dict[int, tuple[str, float]],
        make_message: Callable[[str, int, float], handover.Handover],
    ) -> None:
        self._handed_over += 1
        number = self._handed_over
        message = make_message(address, number, max(LEAST_LIMIT_S, deadline - trio.current_time()))
        half_open[number] = (address, deadline)
        is_taken = False
        try:
            await self.pass_file(message, connection.fileno())
            is_taken = True
        finally:
            if not is_taken:
                half_open.pop(number, None)
            connection.close()

    async def write_to(self, log_fd: int) -> None:
        """Redirects the worker's log to this open file. Raises OSError if the worker is gone or unresponsive."""
        await self.pass_file(handover.NewLogFile(), log_fd)

    async def pass_file(self, message: handover.Handover, *fds: int) -> None:
        """Sends a message with its file descriptors. If the call is cancelled, nothing was sent."""
        if isinstance(message, handover.NewRelay | handover.NewDataConnection):
            self._unmeasured.add(trio.current_time())
        data = handover.encode(message)
        try:
            # Without a checkpoint: on a busy node, the line for the lock would grow although the worker is reading.
            if self._handover_lock.locked() or not self._try_send(data, fds):
                with trio.fail_after(HANDOVER_LIMIT_S):
                    async with self._handover_lock:
                        while not self._try_send(data, fds):
                            await self.handover_socket.wait_writable()
            self._unread_bytes = max(1, self._unread_bytes)  # the next check gets the exact number
            self._has_sent_since_check = True
        except trio.TooSlowError:
            raise OSError("the worker is not reading from its hand-over socket") from None
        except trio.ClosedResourceError:
            raise OSError("the worker is gone") from None

    def _try_send(self, data: bytes, fds: tuple[int, ...]) -> bool:
        """Returns False if the hand-over socket is full."""
        if self.handover_socket.fileno() < 0:
            raise OSError("the worker is gone")
        plain = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET, 0, self.handover_socket.fileno())
        try:
            socket.send_fds(plain, [data], fds)
        except BlockingIOError:
            return False
        finally:
            plain.detach()
        return True

    async def cut_gateway(self, gateway: str, reason: str) -> None:
        """Ends the connections from a gateway. A worker that is stalled does that when it continues."""
        with suppress(RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError):  # the worker is gone
            await self.link.request(CutGateway(gateway, self._handed_over, reason))

    async def kill_half_open(self, numbers: list[int], reason: str) -> None:
        """Ends these connections if they have not logged in."""
        try:
            with trio.move_on_after(5):
                await self.link.request(KillConnections(numbers, reason))
        except (RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            # They end at their login deadline in any case, and their logins are refused until then.
            log.warning(
                "worker %d did not end %d connections: %s",
                self.number,
                len(numbers),
                error,
                extra=fields(worker=self.number, count=len(numbers), reason=reason),
            )


class Workers:
    """Keeps `count` workers running. `live` contains those that have sent their Hello."""

    def __init__(
        self,
        count: int,
        handler: Handler,
        on_gone: Callable[[Worker], Awaitable[None]],
        name_of: Callable[[int], str],
        options: tuple[str, ...] = (),
        log_fd: int | None = None,
        inherited_fds: tuple[int, ...] = (),
        poller: Poller | None = None,
    ) -> None:
        self._poller = poller
        self._count = count
        self._handler = handler
        self._on_gone = on_gone
        self._name_of = name_of
        self._options = options
        self._log_fd = log_fd
        self._inherited_fds = inherited_fds
        self._started: set[Worker] = set()
        self._stopping = False
        self._starts = 0
        self.live: dict[int, Worker] = {}
        self.queued = 0
        """The number of connections that wait in the listeners for a handshake."""
        self.first_hello = trio.Event()
        self._moved_before = (0, 0)

    async def run(self) -> None:
        """Runs the workers until cancelled, and then kills and reaps them."""
        async with trio.open_nursery() as nursery:
            for number in range(self._count):
                nursery.start_soon(self._keep, number)

    def responsive(self) -> list[Worker]:
        """Returns the live workers that are not stalled, or all of them if there is no such worker."""
        return [worker for worker in self.live.values() if not worker.is_stalled] or list(self.live.values())

    def least_loaded(self) -> Worker | None:
        """Returns the responsive worker with the lowest score (coordination/scores.py), or None if there is none."""
        sessions = {worker: worker.counted_sessions for worker in self.responsive()}
        full_charge = scores.charge_for_full_pressure(sessions.values())
        return min(sessions, key=lambda worker: sessions[worker] + worker.busyness * full_charge, default=None)

    @property
    def sessions(self) -> int:
        """The number of sessions on this node."""
        return sum(len(worker.sessions) for worker in self.live.values())

    @property
    def load(self) -> int:
        """The load of all workers, plus the connections that wait for one."""
        return self.queued + sum(worker.load for worker in self.live.values())

    @property
    def moved(self) -> tuple[int, int]:
        """The bytes received from and sent to clients since the node started, including through former workers."""
        received, sent = self._moved_before
        return (
            received + sum(worker.bytes_in for worker in self._started),
            sent + sum(worker.bytes_out for worker in self._started),
        )

    def about(self, session: int) -> dict[str, Any]:
        """Returns the known log fields for a session."""
        worker = next((worker for worker in self.live.values() if session in worker.sessions), None)
        return {"session": session} if worker is None else worker.about(session)

    async def drain(self, timeout_s: float) -> None:
        """Asks every worker to checkpoint its uploads and end its sessions within `timeout_s`."""
        self._stopping = True

        async def one(worker: Worker) -> None:
            try:
                await worker.link.request(Drain(timeout_s))
            except OSError, RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError:
                pass  # a worker that is gone, or not ready yet, has no sessions

        with trio.move_on_after(timeout_s + 1):
            async with trio.open_nursery() as nursery:
                for worker in list(self.live.values()):
                    nursery.start_soon(one, worker)

    def signal_all(self, number: signal.Signals) -> None:
        """Sends a signal to all workers, for fault injection. After SIGKILL, it waits until they have exited."""
        for worker in self._started:
            worker.process.send_signal(number)
        for worker in self._started if number == signal.SIGKILL else ():
            worker.process.wait()

    async def log_reopened(self) -> None:
        """Passes the reopened log file to every worker, and logs a warning for each that does not accept it."""

        async def one(worker: Worker, fd: int) -> None:
            try:
                await worker.write_to(fd)
            except (OSError, trio.ClosedResourceError) as error:
                log.warning(
                    "worker %d is still writing to the previous log file: %s",
                    worker.number,
                    error,
                    extra=fields(worker=worker.number),
                )

        if self._log_fd is not None:
            async with trio.open_nursery() as nursery:
                for worker in self._started:
                    nursery.start_soon(one, worker, self._log_fd)

    async def kill_session(self, session: int, reason: str, *, only_if_idle: bool = False) -> bool:
        """Ends a session on this node. Returns False if no worker has it."""
        for worker in list(self.live.values()):
            if session in worker.sessions:
                try:
                    with trio.move_on_after(5):
                        await worker.link.request(KillSession(session, reason, only_if_idle))
                except (RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                    log.warning(
                        "worker %d did not end session %d: %s",
                        worker.number,
                        session,
                        error,
                        extra=fields(worker=worker.number, reason=reason, **worker.about(session)),
                    )
                return True
        return False

    async def kill_all_sessions(self, reason: str) -> None:
        """Ends every session of this node."""
        for worker in list(self.live.values()):
            for session in list(worker.sessions):
                await self.kill_session(session, reason)

    async def _keep(self, number: int) -> None:
        pause = RESTART_PAUSE_S
        while not self._stopping:
            begun = trio.current_time()
            try:
                await self._run_one(number)
            except OSError as error:
                log.error("worker %d could not be started: %s", number, error, extra=fields(worker=number))
            if self._stopping:
                return
            pause = (
                RESTART_PAUSE_S
                if trio.current_time() - begun > STEADY_AFTER_S
                else min(2 * pause, RESTART_PAUSE_MOST_S)
            )
            log.warning("worker %d ended; starting another in %.1f s", number, pause, extra=fields(worker=number))
            await trio.sleep(pause)

    async def _run_one(self, number: int) -> None:
        self._starts += 1
        link_here, link_there = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
        handover_here, handover_there = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            process = subprocess.Popen(
                python_command(
                    "-m",
                    "raftmft.worker.main",
                    "--link-fd",
                    str(link_there.fileno()),
                    "--handover-fd",
                    str(handover_there.fileno()),
                    *self._options,
                ),
                pass_fds=(link_there.fileno(), handover_there.fileno(), *self._inherited_fds),
                stdin=subprocess.DEVNULL,
                stderr=self._log_fd,
                env={**_ALLOCATOR, **os.environ},
            )
        except BaseException:
            link_here.close()
            handover_here.close()
            raise
        finally:
            link_there.close()
            handover_there.close()
        link = WorkerLink(link_here, self._poller)
        worker = Worker(
            number, self._name_of(self._starts), process, link, trio.socket.from_stdlib_socket(handover_here)
        )

        def handle(reply: Responder[Any]) -> None:
            if type(reply.message) is Hello:
                self.live[number] = worker
                self.first_hello.set()
            self._handler(worker, reply)

        self._started.add(worker)
        try:
            await link.run(handle)
        finally:
            received, sent = self._moved_before
            self._moved_before = received + worker.bytes_in, sent + worker.bytes_out
            self._started.discard(worker)
            self.live.pop(number, None)
            worker.handover_socket.close()
            _end(process)
            for ended in worker.relays.values():
                ended.set()
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(process.wait)
                if not self._stopping:
                    await self._on_gone(worker)


def _count_current(half_open: dict[int, tuple[str, float]]) -> int:
    while half_open and next(iter(half_open.values()))[1] < trio.current_time() - FORGOTTEN_AFTER_S:
        del half_open[next(iter(half_open))]
    return len(half_open)


def _end(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        try:
            os.kill(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
