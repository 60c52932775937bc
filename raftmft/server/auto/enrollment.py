"""Makes a pod whose volume contains no member join the cluster, or create it.

Two clusters can never be created. Only pod 0 creates one, and only if every founder and every other address of the DNS
name has answered, in a single round, that its volume has never belonged to a cluster. A missing answer does not count,
so a pod 0 that has lost its volume waits for as long as the others are down. A pod does not answer while it is trying
to join. This relies on the guarantee of a StatefulSet that two pods with the same name never run at the same time.
If there is a cluster record (record.py), it must also have been read, and must be empty.

The process may be killed at any point. The seed is written last, and a pod without a seed joins again, replacing its
earlier admission.
"""

from __future__ import annotations

import logging
import math
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NoReturn

import trio

from raftmft.cluster.accepting import accept
from raftmft.cluster.certificates import write_file
from raftmft.cluster.discovery import DISCOVERY_ERRORS, DiscoveryReply
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.cluster.listener import MAX_HANDSHAKES, open_port
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host import families
from raftmft.node.host.datadir import LOST_FOUND, DataDir
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import FILE_NAME, render
from raftmft.node.host.volumes import WrongDisk, check_disks
from raftmft.node.keys.unlocking import await_unlock
from raftmft.server.auto.environment import Auto
from raftmft.server.auto.record import ClusterRecord, RecordUnavailable
from raftmft.server.auto.succession import POLL_S, may_start, record_new_cluster
from raftmft.server.auto.waiting import MANUAL, Waiting, waiting
from raftmft.server.offline.bootstrap import FirstMember, make_cluster
from raftmft.server.offline.joining import join_cluster
from raftmft.wire.frames import FrameError
from raftmft.wire.token import decode_token

log = logging.getLogger(__name__)

# The backoff between attempts to join. Each attempt uses a join token, and a cluster keeps only a limited number.
PAUSE_S = 0.5
MAX_PAUSE_S = 60.0


def enter(auto: Auto, data_dir: DataDir) -> None:
    """Returns once the directory contains a member that may start, with the settings from the environment.

    It has no timeout, and never returns in maintenance mode.
    """
    with waiting(auto, data_dir) as wait:
        if auto.is_maintenance:
            _stay_in_maintenance(auto, data_dir, wait)
        prepare_directory(data_dir)
        _await_disks(data_dir, wait)
        _await_secret(auto, data_dir, wait)
        while True:
            with data_dir.replacing_member() as clear:
                _write_settings(auto, data_dir)
                if not data_dir.seed.exists() and not data_dir.rejoin_record.exists():
                    check_host(auto.settings, data_dir)
                    _become_member(auto, data_dir, clear, wait)
            if auto.record is None or may_start(auto.record, data_dir, wait):
                return
            while data_dir.is_locked():  # by the command that has replaced the member
                time.sleep(PAUSE_S)


def prepare_directory(data_dir: DataDir) -> None:
    """Creates the directory with an empty settings file if it has none. Raises ConfigError if it has other files."""
    settings = data_dir.path / FILE_NAME
    data_dir.path.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not settings.exists() and not data_dir.seed.exists():
        if any(path.name != LOST_FOUND and not path.name.startswith(".") for path in data_dir.path.iterdir()):
            raise ConfigError(
                f"{data_dir.path} is neither empty nor a member's data directory; give an empty or new directory"
            )
        data_dir.path.chmod(0o700)
        settings.touch(0o600)


def _await_disks(data_dir: DataDir, wait: Waiting) -> None:
    """Keeps the container running without the lock while a disk is wrong, so that `replace-disk` can be run in it."""
    has_waited = False
    while True:
        try:
            check_disks(data_dir)
            if not (has_waited and (data_dir.path / "lock").exists() and data_dir.is_locked()):
                return
        except WrongDisk as error:
            wait.report(str(error), "WrongDisk")
            has_waited = True
        time.sleep(PAUSE_S)


def _await_secret(auto: Auto, data_dir: DataDir, wait: Waiting) -> None:
    """Waits without the lock, so that `join` or `restore` can be run in the container if the secret is lost."""
    await_unlock(data_dir, auto.settings, partial(wait.report, event="KeysLocked"))
    while data_dir.waiting_reason.exists() and (data_dir.path / "lock").exists() and data_dir.is_locked():
        time.sleep(PAUSE_S)  # Such a command has removed the locked files, and has not finished yet.


def _write_settings(auto: Auto, data_dir: DataDir) -> None:
    settings = data_dir.path / FILE_NAME
    if not settings.exists() or settings.read_bytes() != render(auto.settings).encode():  # The disk may be full.
        write_file(settings, render(auto.settings).encode())


def _stay_in_maintenance(auto: Auto, data_dir: DataDir, wait: Waiting) -> NoReturn:
    """Keeps the container running without a lock or a port, even if its directory is unusable."""
    with suppress(ConfigError, OSError):
        prepare_directory(data_dir)
        _write_settings(auto, data_dir)
    while True:
        wait.report(f"this container is in maintenance mode and runs no node; see {MANUAL}", "Maintenance")
        time.sleep(POLL_S)


def why_not_found(
    me: DiscoveryReply, founders: Sequence[str], answers: Sequence[DiscoveryReply | str], objection: str = ""
) -> str:
    """Returns why this pod must not create a cluster, or "" if it should.

    In `answers`, a string describes an address that did not answer. `objection` is the cluster record's reason.
    """
    replies = [me, *(answer for answer in answers if isinstance(answer, DiscoveryReply))]
    if used := sorted({answer.name for answer in replies if not answer.is_blank}):
        return (
            f"a cluster exists (with {', '.join(used)}), but no member that has a quorum is answering; if most "
            f"volumes are lost, see {MANUAL}"
        )
    if silent := [answer for answer in answers if isinstance(answer, str)]:
        return "; ".join(silent)
    if missing := sorted(set(founders) - {answer.name for answer in replies}):
        return f"not started yet: {', '.join(missing)}"
    return objection or ("" if me.name == founders[0] else f"{founders[0]} will create the cluster")


def _become_member(auto: Auto, data_dir: DataDir, clear: Callable[[], None], wait: Waiting) -> None:
    settings = auto.settings
    pause_s = PAUSE_S
    me = DiscoveryReply(settings.name, not data_dir.started_mark.exists() and not any(data_dir.chunks.glob("*")))
    with open_port(settings.listen, settings.peer_port) as listening:
        while token := trio.run(_wait, auto, me, listening, wait):
            try:
                admitted = join_cluster(
                    decode_token(token), settings, data_dir, clear, replace=True, listening=listening
                )
                log.info("admitted to the cluster %s", admitted.cluster)
                return
            except RaftmftError as error:
                log.warning("not admitted yet: %s", error)
                time.sleep(pause_s := min(2 * pause_s, MAX_PAUSE_S))
    clear()
    host_key, *_ = make_cluster(auto.cluster, [FirstMember(data_dir.path, settings)], is_cleared=True)
    log.info("created the cluster %s; its SSH host key is %s", auto.cluster, host_key)
    if auto.record is not None:
        with suppress(RecordUnavailable):  # `may_start` tries again
            record_new_cluster(auto.record, data_dir)


class _RecordReader:
    """Reads the cluster record at most every POLL_S. After an error, `cluster_id` keeps its last value."""

    def __init__(self, record: ClusterRecord | None) -> None:
        self._record = record
        self._read_at = -math.inf
        self.cluster_id = ""
        self._error = ""

    async def refresh(self) -> None:
        if self._record is None or trio.current_time() < self._read_at + POLL_S:
            return
        try:
            self.cluster_id = await trio.to_thread.run_sync(self._record.read)
            self._error = ""
        except RecordUnavailable as error:
            self._error = str(error)
        self._read_at = trio.current_time()

    def objection(self) -> tuple[str, str]:
        """Returns why the record forbids a new cluster, and the name of the event. Both are empty if it does not."""
        if self._error:
            return self._error, "RecordUnavailable"
        if self._record is None or not self.cluster_id:
            return "", ""
        return (
            f"the cluster {self.cluster_id} existed here, but all volumes are empty; restore a backup (see "
            f"{MANUAL}), or to create an empty cluster with new SSH host keys, run "
            f"{self._record.delete_command}"
        ), "VolumesLost"


async def _wait(auto: Auto, me: DiscoveryReply, listening: socket.socket, wait: Waiting) -> str:
    """Returns a join token, or "" if this pod should create the cluster. Answers other pods while it waits."""
    recorded = _RecordReader(auto.record)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_answer, auto, me, listening, nursery)
        while True:
            await recorded.refresh()
            token, answers = await ask_all(auto, recorded.cluster_id)
            if token:
                break
            objection, event = recorded.objection()
            if not (why_not := why_not_found(me, auto.founders, answers, objection)):
                break
            await trio.to_thread.run_sync(wait.report, why_not, event if why_not == objection else "")
            await trio.sleep(PAUSE_S)
        nursery.cancel_scope.cancel()
    return token


async def ask_all(auto: Auto, cluster_id: str = "") -> tuple[str, list[DiscoveryReply | str]]:
    """Asks the pods until one gives a join token, which must be of `cluster_id` if that is given.

    Returns the token or "", and the answers so far, as for `why_not_found`.
    """
    try:
        found = await trio.socket.getaddrinfo(
            auto.peers, None, socket.AF_UNSPEC if ":" in auto.settings.listen else socket.AF_INET, socket.SOCK_STREAM
        )
    except OSError as error:
        may_need_ipv6 = ":" not in auto.settings.listen and 6 in families.own_versions()
        advice = "; if it has only IPv6 addresses, set listen and admin_listen to ::" if may_need_ipv6 else ""
        return "", [f"{auto.peers} has no address ({error.strerror}){advice}"]
    answers: list[DiscoveryReply | str] = []
    for host in sorted({str(row[4][0]) for row in found}):
        try:
            answers.append(standing := await auto.discovery.ask(host, auto.settings.peer_port))
            if standing.token and cluster_id in ("", decode_token(standing.token).cluster_id):
                return standing.token, answers
        except DISCOVERY_ERRORS as error:
            answers.append(f"{host} {error if isinstance(error, FrameError) else 'does not answer'}")
    return "", answers


async def _answer(auto: Auto, me: DiscoveryReply, listening: socket.socket, nursery: trio.Nursery) -> None:
    slots = trio.Semaphore(MAX_HANDSHAKES)
    unaccepted = TrioLimitedLog(log)

    async def standing() -> DiscoveryReply:
        return me

    async def one(connection: socket.socket) -> None:
        with connection, suppress(*DISCOVERY_ERRORS):
            await auto.discovery.answer(standing, connection)
        slots.release()

    with trio.socket.from_stdlib_socket(listening.dup()) as taking:
        while True:
            await slots.acquire()
            nursery.start_soon(one, (await accept(taking, unaccepted, "the peer port"))[0])
