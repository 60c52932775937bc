"""A member whose log is lost or damaged comes back by itself, as another member of the same name.

Its term, its vote and what it acknowledged stood in that log. So it must never again vote as who it was, whatever else
is whole. But its key still proves whose host this is: it asks the others to take it back, and one entry of the log
removes the old member and lists the new one (core/members/rejoin.py). Its chunks and settings stay, and it learns the
rest as any host that joins.

    1. the *ticket* is written: who it was, and a new key. While it stands nobody runs as who it was
    2. the others are asked, for as long as it takes; the same key again gives the same member
    3. what the old member remembered goes, and the new one's files are written, its seed last
    4. the ticket goes

A process that ends in between goes on from the ticket, whatever else is damaged meanwhile. A member that was removed,
or whose certificate was revoked, is told so by whoever has a quorum, and ends.

Whom it asks must prove to be a member: by the cluster key, or by a certificate that was listed when this one last
looked (host/spare.py). Its request names the certificate of the member that is asked: nobody can pass it on to another
one and read the answer, which holds the cluster key.
"""

from __future__ import annotations

import logging
import struct
import time
import zlib
from collections.abc import Callable
from dataclasses import astuple, dataclass, field, replace
from functools import partial
from pathlib import Path

import msgpack
import trio

from raftmft import __version__
from raftmft.cluster.certificates import (
    Issued,
    fingerprint,
    fingerprint_of_pem,
    load_member,
    make_key,
    public_key_of,
    sign,
    write_file,
    write_member_files,
)
from raftmft.cluster.joining import Lost, ask
from raftmft.cluster.keyring import KeyRing
from raftmft.core import features
from raftmft.core.members.rejoin import NOT_LISTED
from raftmft.errors import MemberRemoved, PromisesLost, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DataDir, sync_folder
from raftmft.node.host.settings import Settings
from raftmft.node.host.spare import Other, read_spare
from raftmft.node.offline.joining import seed_of
from raftmft.text.addresses import address_text
from raftmft.wire import joining
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.joining import Admitted, ReturnRequest
from raftmft.wire.token import SECRET_BYTES, JoinToken

log = logging.getLogger(__name__)

MAGIC, VERSION = b"RMFTBACK", 1
PAUSE_S = 1.0
SAY_EVERY_S = 60.0
"""How often the log says on what it waits."""
_HEAD = struct.Struct(">8sII")


@dataclass(frozen=True, slots=True)
class Ticket:
    """Who this member was, its old pair, the key that it comes back with, and whom it may ask. `what`: the damage."""

    what: str
    cluster_id: str
    member: str
    authority: bytes
    certificate: bytes
    key: bytes = field(repr=False)
    new_key: bytes = field(repr=False)
    others: tuple[Other, ...]


def write_ticket(data_dir: DataDir, damage: PromisesLost) -> Ticket | None:
    """Makes the ticket of this member; None if it knows nobody to ask. Raises RaftmftError, OSError if not even its own
    seed and keys are whole.
    """
    seed, files, spare = data_dir.read_seed(), data_dir.certificates, read_spare(data_dir)
    issued = load_member(files)
    others = spare.others if spare is not None else tuple(
        Other(spec.fingerprint, spec.host, spec.peer_port) for spec in seed.members if spec.id != seed.me)
    if not others:
        return None
    ticket = Ticket(damage.what, seed.cluster_id, seed.me, files.authority.read_bytes(), issued.certificate, issued.key,
                    make_key(), others)
    *values, _ = astuple(ticket)
    body = msgpack.packb([*values, [list(astuple(other)) for other in others]])
    write_file(data_dir.return_ticket, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body)) + body)
    return ticket


def read_ticket(data_dir: DataDir) -> Ticket | None:
    """The ticket that stands; None if there is none, or all that it asks for is done. One that is damaged is none:
    then who this member was is judged anew.
    """
    try:
        data = data_dir.return_ticket.read_bytes()
        magic, version, checksum = _HEAD.unpack_from(data)
        if (magic, version, checksum) == (MAGIC, VERSION, zlib.crc32(data[_HEAD.size:])):
            what, cluster_id, member, authority, certificate, key, new_key, others = unpack(data[_HEAD.size:])
            ticket = Ticket(what, cluster_id, member, authority, certificate, key, new_key,
                            tuple(Other(*other) for other in others))
            if not data_dir.seed.exists() or data_dir.certificates.key.read_bytes() != new_key:
                return ticket
            _end(data_dir)  # the power failed just before
            return None
    except FileNotFoundError:
        return None
    except (struct.error, FrameError, ValueError, TypeError):
        pass
    log.warning("%s is damaged; it will be rewritten", data_dir.return_ticket,
                extra=fields(file=data_dir.return_ticket))
    return None


async def come_back(data_dir: DataDir, settings: Settings, ticket: Ticket) -> None:
    """This directory is that of a new member, ready to run. Waits for the others as long as it takes; cancelled, the
    next start goes on. MemberRemoved: they do not take it back. RaftmftError, OSError: the same request may be made
    again.
    """
    answer, authority = await _ask_all(data_dir, settings, ticket)
    await trio.to_thread.run_sync(_become, data_dir, ticket, answer, authority)
    log.info("this node has rejoined as member %s, with the same name and content; the damaged files are kept in %s, "
             "up to its size limit", answer.member, data_dir.damaged, extra=fields(member=answer.member))


async def _ask_all(data_dir: DataDir, settings: Settings, ticket: Ticket) -> tuple[Admitted, bytes]:
    token = JoinToken(ticket.cluster_id, fingerprint_of_pem(ticket.authority), bytes(SECRET_BYTES), 0,
                      tuple(address_text(other.host, other.port) for other in ticket.others))
    request = partial(_request, ticket, settings, _proof_keys(data_dir, token), {o.fingerprint for o in ticket.others})
    said_at = float("-inf")
    while True:
        refusals, troubles = list[str](), list[str]()
        for address in token.addresses:
            try:
                status, value, authority = await ask(token, address, request, _now_ms)
            except Lost:
                troubles.append(f"{address} did not answer the request")
            except (RaftmftError, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
                troubles.append(f"{address}: {getattr(error, 'strerror', None) or error or 'no answer in time'}")
            else:
                if isinstance(value, Admitted):
                    return value, authority
                (refusals if status == joining.REFUSED else troubles).append(value)
        for refusal in refusals:
            if NOT_LISTED in refusal:
                raise MemberRemoved(f"{ticket.what}, and {NOT_LISTED}; add this host again with raftmft join "
                                    "--replace")
        if refusals and not troubles:
            raise RaftmftError(f"{ticket.what}. The other members refused to readmit this node ({refusals[0]}); add "
                               "it again with raftmft join --replace")
        if trio.current_time() - said_at >= SAY_EVERY_S:
            said_at = trio.current_time()
            log.warning("the other members cannot readmit this node yet (%s); retrying. If this persists, stop this "
                        "node and run raftmft join --replace", (troubles + refusals)[0])
        await trio.sleep(PAUSE_S)


def _proof_keys(data_dir: DataDir, token: JoinToken) -> list[bytes]:
    try:
        return [joining.proof_key(key.key, token.hash) for key in KeyRing.load(data_dir.cluster_key).keys()]
    except (RaftmftError, OSError):
        return []


def _request(ticket: Ticket, settings: Settings, proof_keys: list[bytes], listed: set[str], leaf: bytes,
             proved: Callable[[bytes], bool]) -> ReturnRequest:
    asked = fingerprint(leaf)
    if asked not in listed and not any(map(proved, proof_keys)):
        raise RaftmftError("that host cannot prove that it is a current member")
    bare = ReturnRequest(ticket.member, ticket.certificate, public_key_of(ticket.new_key), asked, settings.advertise,
                         settings.peer_port, settings.gossip_port, settings.sftp_port, _now_ms(), __version__,
                         features.CURRENT.newest)
    said = joining.return_statement(ticket.cluster_id, bare)
    return replace(bare, signature=sign(ticket.key, said), proof=sign(ticket.new_key, said))


def _become(data_dir: DataDir, ticket: Ticket, answer: Admitted, authority: bytes) -> None:
    """Each step may be the last one of this process: the ticket stands until all is there."""
    if data_dir.journal.parent.is_dir():
        set_aside(data_dir.damaged, *_worth_keeping(data_dir, ticket.what))
    data_dir.forget_member()
    write_member_files(data_dir.certificates, authority, Issued(answer.certificate, ticket.new_key))
    KeyRing.make(data_dir.cluster_key, answer.cluster_key, answer.key_name)
    data_dir.write_seed(seed_of(answer))
    _end(data_dir)


def _end(data_dir: DataDir) -> None:
    data_dir.return_ticket.unlink(missing_ok=True)
    sync_folder(data_dir.keys)


def _worth_keeping(data_dir: DataDir, what: str) -> list[Path]:
    """The log's and snapshots' files: first the one that the damage names, then the newest."""
    files = [path for path in data_dir.journal.parent.iterdir() if path.is_file()]
    return sorted(files, key=lambda path: (str(path) not in what, -path.stat().st_mtime))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
