"""Finds the audit records that a receipt proves. These functions block, and take the log of `AuditReader.read`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raftmft.core.audit.kinds import AS_OF_INDEX, PULL, PUSH, PullOrigin
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.query import AuditQuery, Record
from raftmft.core.fs.fresh_uploads import FRESH_MS
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.transfers.model import UPLOAD, TimelineStep, Transfer
from raftmft.node.runtime.errors import Rejected

MAX_RENAMES = 8


def records_of(audit: AuditLog, transfer: Transfer, steps: Iterable[TimelineStep]) -> list[Record]:
    """Returns the records of a successful transfer, oldest first. `steps` is its timeline. Raises RaftmftError."""
    kind = "publish" if transfer.kind == UPLOAD else "read_end"
    result = next(
        (
            record
            for record in _at(audit, transfer.record_index, None, kind)
            if record["hash"] == transfer.record_hash and record["outcome"] == "ok"
        ),
        None,
    )
    if result is None:
        raise RaftmftError(f"the audit log has no record that proves transfer {transfer.id}; see raftmft audit verify")
    if transfer.kind == UPLOAD:
        return [result, *_renames(audit, transfer, result, steps)]
    return [*_open(audit, transfer, result), result]


def push_records(audit: AuditLog, index: int) -> list[Record]:
    """Returns the record of the push at a Raft index. Raises Rejected."""
    if records := list(_at(audit, index, None, PUSH)):
        return records[:1]
    raise Rejected(Code.CONFLICT, "a push from before the upgrade to 0.7.0 has no receipt; see raftmft audit prove")


def origin_of(audit: AuditLog, transfer: Transfer) -> PullOrigin | None:
    """Returns where a pull job has fetched a file, or None for any other transfer."""
    if transfer.protocol != PULL:
        return None
    # An upload that awaited inspection is named after the entry that held it, which is not the one that published it.
    for index in (transfer.record_index, transfer.raft_index):
        for record in _at(audit, index, transfer.user, PULL):
            return PullOrigin.parse(record["target"])
    return None


def _renames(audit: AuditLog, transfer: Transfer, publish: Record, steps: Iterable[TimelineStep]) -> Iterator[Record]:
    """Yields the renames with which the sender finished its upload: those up to the transfer's final name, and those
    that the same session made promptly, because a client may use a temporary name that the cluster does not know.
    """
    path = publish["path"]
    is_final = path == transfer.path
    indexes = [
        step.raft_index
        for step in steps
        if step.step in ("renamed", "moved") and step.user == transfer.user and step.raft_index > publish["index"]
    ]
    for index in indexes[:MAX_RENAMES]:
        rename = next(
            (
                record
                for record in _at(audit, index, transfer.user, "rename")
                if record["path"] == path and record["outcome"] == "ok"
            ),
            None,
        )
        if rename is None:
            return
        is_prompt = rename["session"] == publish["session"] and rename["time"] - publish["time"] <= FRESH_MS
        if is_final and not is_prompt:
            return
        yield rename
        path = rename["target"]
        is_final = is_final or path == transfer.path


def _open(audit: AuditLog, transfer: Transfer, end: Record) -> list[Record]:
    """Returns the open of a download, which has the size of the file. A session's ID is the index of its login."""
    opens = AuditQuery(transfer.user, "open", end["path"], after=end["session"] or 0, before=end["index"] + 1)
    wanted = (end["session"], end["path"], end["digest"], transfer.size)
    for record in audit.records(opens, backward=True):
        is_download = record["outcome"] == "ok" or record["outcome"].startswith(AS_OF_INDEX)
        if is_download and (record["session"], record["path"], record["digest"], record["size"]) == wanted:
            return [record]
    return []


def _at(audit: AuditLog, index: int, user: str | None, kind: str) -> Iterator[Record]:
    return audit.records(AuditQuery(user, kind, after=index - 1, before=index + 1))
