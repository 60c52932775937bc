"""Rejoins the cluster automatically, as a new member with the same name, after its log was lost, damaged or reverted.

The log contained the member's term, vote and acknowledged entries, so the node must never vote under its old identity
again, even if all other files are intact. Its private key still proves which host it is, so it can ask the other
members to readmit it. One log entry then removes the old member and adds the new one (core/members/rejoin.py). The node
keeps its chunks and settings, and receives everything else like any host that joins.

1. The node writes a *ticket* with its old identity and a new key. While the ticket exists, the old member cannot run.
2. It asks the other members until one admits it. Repeating the request with the same key yields the same new member.
3. It removes the old member's log and state, and writes the new member's files, the seed last.
4. It removes the ticket.

If the process is interrupted, the next start continues from the ticket, even if more files were damaged meanwhile. If
the member was removed or its certificate was revoked, a member with a quorum reports that, and the node exits.

The host that is asked must prove that it is a member, either with the cluster key or with a certificate that is listed
in the spare copy (node/members/spare.py). The request names that host's certificate, so that an attacker cannot forward
it to another member and read the response, which contains the cluster key.
"""

from __future__ import annotations

import logging
import struct
import zlib
from collections.abc import Callable
from dataclasses import astuple, field, replace
from functools import partial
from pathlib import Path

import msgpack
import trio

from raftmft import __version__
from raftmft.cluster.certificates import (
    IssuedCertificate,
    fingerprint,
    fingerprint_of_pem,
    load_member,
    make_key,
    public_key_of,
    sign,
    write_key_file,
    write_member_files,
)
from raftmft.cluster.joining import ResponseLost, ask
from raftmft.cluster.keyring import KeyRing
from raftmft.cluster.wrapping import read_key_file
from raftmft.core import levels
from raftmft.core.members.rejoin import NOT_LISTED
from raftmft.errors import MemberCloned, MemberRemoved, PromisesLost, RaftmftError
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.host.damaged_files import set_aside
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.history_file import HistoryFile
from raftmft.node.host.settings import Settings
from raftmft.node.members.history_guard import STILL_RUNNING
from raftmft.node.members.spare import Other, read_spare
from raftmft.raft.history import HistoryRecord, HistoryStanding
from raftmft.server.offline.joining import seed_of
from raftmft.store.files import fsync_directory
from raftmft.text.addresses import address_text
from raftmft.wire import joining
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.joining import Admitted, ReturnRequest
from raftmft.wire.token import SECRET_BYTES, JoinToken

log = logging.getLogger(__name__)

MAGIC = b"RMFTBACK"
VERSION = 1
PAUSE_S = 1.0
LOG_EVERY_S = 60.0
"""How often the node logs why it is still waiting."""
_HEAD = struct.Struct(">8sII")


@immutable
class RejoinRecord:
    """The old identity with its certificate and key, the new key, and the members to ask. `what` is the damage."""

    what: str
    cluster_id: str
    member: str
    authority: bytes
    certificate: bytes
    key: bytes = field(repr=False)
    new_key: bytes = field(repr=False)
    others: tuple[Other, ...]


def write_record(data_dir: DataDir, damage: PromisesLost) -> RejoinRecord | None:
    """Writes and returns this member's ticket, or returns None if it knows no other member.

    Raises RaftmftError or OSError if its seed or keys are damaged too.
    """
    seed = data_dir.read_seed()
    files = data_dir.certificates
    spare = read_spare(data_dir)
    issued = load_member(files)
    others = (
        spare.others
        if spare is not None
        else tuple(Other(spec.fingerprint, spec.host, spec.peer_port) for spec in seed.members if spec.id != seed.me)
    )
    if not others:
        return None
    record = RejoinRecord(
        damage.what,
        seed.cluster_id,
        seed.me,
        files.authority.read_bytes(),
        issued.certificate,
        issued.key,
        make_key(),
        others,
    )
    *values, _ = astuple(record)
    body = msgpack.packb([*values, [list(astuple(other)) for other in others]])
    write_key_file(data_dir.rejoin_record, _HEAD.pack(MAGIC, VERSION, zlib.crc32(body)) + body)
    return record


def read_record(data_dir: DataDir) -> RejoinRecord | None:
    """Returns the ticket of an unfinished rejoin, or None.

    A damaged ticket is ignored, so that the node detects the original damage again.
    """
    try:
        data = read_key_file(data_dir.rejoin_record)
        magic, version, checksum = _HEAD.unpack_from(data)
        if (magic, version, checksum) == (MAGIC, VERSION, zlib.crc32(data[_HEAD.size :])):
            what, cluster_id, member, authority, certificate, key, new_key, others = unpack(data[_HEAD.size :])
            record = RejoinRecord(
                what, cluster_id, member, authority, certificate, key, new_key, tuple(Other(*other) for other in others)
            )
            if not data_dir.seed.exists() or read_key_file(data_dir.certificates.key) != new_key:
                return record
            _remove_record(data_dir)  # The process was interrupted just before this last step.
            return None
    except FileNotFoundError:
        return None
    except struct.error, FrameError, ValueError, TypeError:
        pass
    log.warning(
        "%s is damaged; it will be rewritten", data_dir.rejoin_record, extra=fields(file=data_dir.rejoin_record)
    )
    return None


async def rejoin_cluster(data_dir: DataDir, settings: Settings, record: RejoinRecord) -> None:
    """Rejoins the cluster, and returns when the directory contains a new member that is ready to run.

    This waits for the other members without a timeout. If it is cancelled, the next start continues. Raises
    MemberRemoved if the member is not listed any more. After another RaftmftError or an OSError, the request can be
    repeated.
    """
    answer, authority = await _ask_all(data_dir, settings, record)
    await trio.to_thread.run_sync(_write_new_member, data_dir, record, answer, authority)
    log.info(
        "this node has rejoined as member %s, with the same name and content; the damaged files are kept in %s, "
        "up to its size limit",
        answer.member,
        data_dir.damaged,
        extra=fields(member=answer.member),
    )


async def _ask_all(data_dir: DataDir, settings: Settings, record: RejoinRecord) -> tuple[Admitted, bytes]:
    token = JoinToken(
        record.cluster_id,
        fingerprint_of_pem(record.authority),
        bytes(SECRET_BYTES),
        0,
        tuple(address_text(other.host, other.port) for other in record.others),
    )
    request = partial(_request, record, settings, _proof_keys(data_dir, token), {o.fingerprint for o in record.others})
    logged_at = float("-inf")
    while True:
        refusals = list[str]()
        errors = list[str]()
        for address in token.addresses:
            try:
                status, value, authority = await ask(token, address, request, now_ms)
            except ResponseLost:
                errors.append(f"{address} did not answer the request")
            except (RaftmftError, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
                errors.append(f"{address}: {getattr(error, 'strerror', None) or error or 'no answer in time'}")
            else:
                if isinstance(value, Admitted):
                    return value, authority
                if value == STILL_RUNNING:
                    await trio.to_thread.run_sync(_mark_as_clone, data_dir)
                    raise MemberCloned
                (refusals if status == joining.REFUSED else errors).append(value)
        for refusal in refusals:
            if NOT_LISTED in refusal:
                raise MemberRemoved(f"{record.what}, and {NOT_LISTED}; add this host again with raftmft join --replace")
        if refusals and not errors:
            raise RaftmftError(
                f"{record.what}. The other members refused to readmit this node ({refusals[0]}); add "
                "it again with raftmft join --replace"
            )
        if trio.current_time() - logged_at >= LOG_EVERY_S:
            logged_at = trio.current_time()
            log.warning(
                "the other members cannot readmit this node yet (%s); retrying. If this persists, stop this "
                "node and run raftmft join --replace",
                (errors + refusals)[0],
            )
        await trio.sleep(PAUSE_S)


def _mark_as_clone(data_dir: DataDir) -> None:
    """Abandons the rejoin for good. Otherwise, this host would replace the original as soon as that restarts."""
    data_dir.history.parent.mkdir(mode=0o700, exist_ok=True)
    HistoryFile(data_dir, data_dir.read_seed()).write(HistoryRecord(standing=HistoryStanding.CLONE))
    _remove_record(data_dir)


def _proof_keys(data_dir: DataDir, token: JoinToken) -> list[bytes]:
    try:
        return [joining.proof_key(key.key, token.hash) for key in KeyRing.load(data_dir.cluster_key).keys()]
    except RaftmftError, OSError:
        return []


def _request(
    record: RejoinRecord,
    settings: Settings,
    proof_keys: list[bytes],
    listed: set[str],
    leaf: bytes,
    proved: Callable[[bytes], bool],
) -> ReturnRequest:
    asked = fingerprint(leaf)
    if asked not in listed and not any(map(proved, proof_keys)):
        raise RaftmftError("that host cannot prove that it is a current member")
    bare = ReturnRequest(
        record.member,
        record.certificate,
        public_key_of(record.new_key),
        asked,
        settings.advertise,
        settings.peer_port,
        settings.gossip_port,
        settings.sftp_port,
        now_ms(),
        __version__,
        levels.CURRENT.newest,
    )
    said = joining.return_statement(record.cluster_id, bare)
    return replace(bare, signature=sign(record.key, said), proof=sign(record.new_key, said))


def _write_new_member(data_dir: DataDir, record: RejoinRecord, answer: Admitted, authority: bytes) -> None:
    """Writes the new member's files. An interruption is safe, because the ticket is removed only at the end."""
    if data_dir.journal.parent.is_dir():
        set_aside(data_dir.damaged, *_worth_keeping(data_dir, record.what))
    data_dir.forget_member()
    write_member_files(data_dir.certificates, authority, IssuedCertificate(answer.certificate, record.new_key))
    KeyRing.make(data_dir.cluster_key, answer.cluster_key, answer.key_name)
    data_dir.write_seed(seed_of(answer))
    _remove_record(data_dir)


def _remove_record(data_dir: DataDir) -> None:
    data_dir.rejoin_record.unlink(missing_ok=True)
    fsync_directory(data_dir.keys)


def _worth_keeping(data_dir: DataDir, what: str) -> list[Path]:
    """Returns the journal and snapshot files: first the one that the damage report names, then the newest."""
    files = [path for path in data_dir.journal.parent.iterdir() if path.is_file()]
    return sorted(files, key=lambda path: (str(path) not in what, -path.stat().st_mtime))
