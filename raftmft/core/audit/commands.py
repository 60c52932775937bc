"""Commands that pack, sign, forward and expire the audit log, and that record failed client operations in it."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, EXPECTED_FILES, RELEASE_0_4, Command, Frees, InPlan, command
from raftmft.core.manifest import Manifest
from raftmft.immutable import immutable


@command(160, AUTOMATION)
class AuditPack(Command):
    """Moves the oldest `records` out of the state and into the pack `content` (packs.py).

    Rejected with CONFLICT unless the last of these records has the hash `head`. Value: {}.
    """

    records: int
    head: bytes
    root: bytes
    bloom: bytes
    content: Manifest
    placement: int


@command(161, AUTOMATION)
class AuditKeySet(Command):
    """Sets the signing key. An existing key is replaced only if `renew` is set. Value: {}."""

    public: str
    sealed: bytes
    renew: bool = False
    actor: str = ""


@command(162, AUTOMATION, in_plan=InPlan.ALONE)
class SyslogSet(Command):
    """Sets the syslog receiver, or removes it if `address` is empty.

    Forwarding starts after the Raft index `after`. If that is None, it continues where the previous receiver stopped
    or, if there was none, starts with new records. Value: {}.
    """

    address: str
    ca: str = ""
    sealed_identity: bytes = b""
    format: str = "json"
    after: int | None = None
    actor: str = ""


@command(163, AUTOMATION, Frees.NEVER)
class SyslogSent(Command):
    """Records the delivery progress of the receiver that was configured at Raft index `version`.

    It has received all records up to the index `through`. `error` describes a failed delivery. Value: {}.
    """

    version: int
    through: int
    error: str = ""


@immutable
class FailedOperation:
    """The content of one record of a failure (kinds.py). `label` is the path's name in a shared folder.

    If the record counts several failures (`times`), the fields in which they differ are None. `upload` is the ID of the
    failed upload, or 0 if it had none.
    """

    kind: str
    reason: str
    detail: str
    times: int = 1
    user: str | None = None
    address: str | None = None
    session: int | None = None
    path: str | None = None
    label: str | None = None
    size: int | None = None
    upload: int = 0


@command(231, EXPECTED_FILES, Frees.NEVER)
class RecordFailures(Command):
    """Audits client operations that have failed on `member`. Their sessions and users need not exist any more.

    It does nothing if `batch` is that of the member's previous RecordFailures, so a member can repeat the command under
    a new id after an unknown outcome. Value: {}.
    """

    member: str
    batch: bytes
    failures: tuple[FailedOperation, ...]


@command(380, RELEASE_0_4, Frees.NEVER)
class AuditTick(Command):
    """Advances the retention clock, and marks how far the log has come if a mark is due (DESIGN.md). Value: {}."""


@command(381, RELEASE_0_4)
class AuditExpire(Command):
    """Removes the oldest packs, up to the one with the version `through`. `carried` is for removed.py.

    Rejected with CONFLICT unless all of them are due. Value: {}.
    """

    through: int
    carried: tuple[str, ...] = ()
