"""Messages about uploads.

Once an upload has begun, its id identifies it. The `path` in later messages is the path that was opened. It is used
only in the node's log, because the file may have been renamed since.
"""

from raftmft.core.command import Attrs, Path
from raftmft.core.fs.commands import Precondition, UploadTarget
from raftmft.core.manifest import Manifest
from raftmft.core.values import Overwrite
from raftmft.immutable import unchanging
from raftmft.wire.worker.chunks import Place
from raftmft.wire.worker.lanes import BACKGROUND, REVOCATIONS, UPLOADS
from raftmft.wire.worker.message import Notification, WorkerRequest, message

PING_LIMIT_S = 2.0


@unchanging
class Base:
    """The content from which an upload continues."""

    version: int
    content: Manifest
    places: list[Place | None]
    """One for each id in `content`."""


@unchanging
class Overwritten:
    """The published version that an upload changes, and the name under which it was opened."""

    parent: int
    name: bytes
    file: int
    version: int

    @staticmethod
    def of(target: UploadTarget) -> Overwritten:
        """Returns what an inline upload overwrites."""
        return Overwritten(target.parent, target.name, target.file, target.base)


@unchanging
class Begun:
    """An upload that the cluster has accepted."""

    upload: int
    file: int
    """The published file that it changes, or 0 if the name is new."""
    mode: int
    base: Base
    mtime: int | None = None
    """The modification time of the content that it continues, in seconds."""
    max_size: int = 0
    """The user's limit on the size of a file in bytes, or 0 for no limit."""
    taken_size: int = 0
    """The size that STAT reported for a file that a rule has taken from this name, or 0."""
    reports_close: bool = False
    """Rules wait for the close, so it must be committed even if nothing changes."""
    fixed_size: int | None = None
    """Set for a later block of an FTP upload. It must not change this many leading bytes, and is always published."""
    has_quota: bool = False
    """The upload must reserve its space with ReserveSpace."""
    overwritten: Overwritten | None = None
    overwrite: Overwrite | None = None
    """An unfinished upload to this name, which the session must not continue on this file."""
    may_publish_inline: bool = False


@message("fs.begin")
class BeginUpload(WorkerRequest[Begun]):
    """Opens a file for writing, with the flags of open(2). The node applies its umask to `mode`."""

    session: int
    path: Path
    create: bool = False
    truncate: bool = False
    exclusive: bool = False
    append: bool = False
    mode: int | None = None


@message("fs.note_overwrite", UPLOADS)
class NoteOverwrite(WorkerRequest[None]):
    """Commits the row of an unfinished overwrite."""

    session: int
    overwritten: Overwritten
    hides_size: bool
    fingerprint: bytes


@message("fs.probe_writer")
class ProbeWriter(WorkerRequest[bool]):
    """Returns whether the client of the session `writer`, on any member, is known to be connected."""

    session: int
    writer: int


@message("session.ping", BACKGROUND)
class PingClient(WorkerRequest[bool]):
    """From the node: returns whether the session's client is connected. It has PING_LIMIT_S to prove that."""

    session: int


@message("fs.reserve", UPLOADS)
class ReserveSpace(WorkerRequest[int]):
    """Reserves quota, like the command of this name. Returns the size up to which the upload may write."""

    session: int
    upload: int
    path: Path
    size: int
    unchanged: int
    is_announced: bool


@message("fs.note_sent_name", UPLOADS)
class NoteSentName(WorkerRequest[None]):
    """Commits NoteSentName."""

    session: int
    path: Path
    sent: bytes


@message("fs.checkpoint", UPLOADS)
class Checkpoint(WorkerRequest[None]):
    """Commits a prefix of the upload. The worker must have synced its own copies of the chunks."""

    session: int
    upload: int
    path: Path
    content: Manifest


@unchanging
class Published:
    """The version that an upload has become. `mode` (no type bits) and `reports_close` are set if it goes on."""

    file: int
    version: int
    mode: int
    mtime: int
    reports_close: bool = False


@message("fs.publish", UPLOADS)
class Publish(WorkerRequest[Published | None]):
    """Publishes the upload. The worker must have synced its own copies of the chunks.

    With `goes_on` the upload stays open, and continues from the new version. The reply is None if the file is pending.
    """

    session: int
    upload: int
    path: Path
    content: Manifest
    digest: str
    attrs: Attrs
    base: int = 0
    """The version to which the upload only appended, or 0."""
    goes_on: bool = False
    condition: Precondition | None = None
    """What must hold at `path`. It excludes `base` and `goes_on`."""


@unchanging
class Prepared:
    """An open that may be inline. `max_size` is as in Begun."""

    target: UploadTarget
    max_size: int
    needs_note: bool = True
    """Whether NoteOverwrite must follow if the target is an existing file."""


@message("fs.prepare")
class PrepareUpload(WorkerRequest[Prepared | None]):
    """Checks an open with CREAT. The reply is None if the open needs BeginUpload.

    With `looks_ahead`, the node first guesses from its local state whether the open needs a commit, and then omits the
    barrier. The last three fields are those of files.handles.WriteMode. If CheckUpload would refuse `checked_size`,
    the reply is None.
    """

    session: int
    path: Path
    truncate: bool
    mode: int | None
    looks_ahead: bool = False
    follows_barrier: bool = False
    is_unacknowledged: bool = False
    checked_size: int | None = None


@unchanging
class Synced:
    """The result of syncing an inline upload. If it `is_live`, it continues under the id `published.version`."""

    published: Published
    is_live: bool
    has_quota: bool = False


@message("fs.put", UPLOADS)
class PutFile(WorkerRequest[Synced | int | None]):
    """Publishes an inline upload. `stored` is its chunk in the stored form.

    The reply is a Synced if it `goes_on`, the new version with `reports_version`, and otherwise None. After a
    refusal, nothing has happened, and the upload can be registered.
    """

    session: int
    path: Path
    bound_to: UploadTarget
    size: int
    stored: bytes
    digest: str
    attrs: Attrs
    goes_on: bool
    reports_version: bool = False


@message("fs.publish_inline", UPLOADS)
class PublishInline(WorkerRequest[int]):
    """Publishes a live upload with content as in PutFile, and returns the new version. A refusal leaves it live."""

    session: int
    upload: int
    path: Path
    size: int
    stored: bytes
    digest: str
    attrs: Attrs


@message("fs.staging_limit", UPLOADS)
class StagingLimit(WorkerRequest[int]):
    """Returns the size in bytes up to which an inline upload may continue as a staged one, or 0."""

    session: int
    bound_to: UploadTarget


@message("fs.begin_staging", UPLOADS)
class BeginStaging(WorkerRequest[int]):
    """Returns a number that takes the place of an upload's id in requests about chunks, until EndStaging."""

    session: int


@message("fs.publish_staged", UPLOADS)
class PublishStaged(WorkerRequest[int]):
    """Publishes a staged upload, and returns the new version. The worker must have synced its own copy of the chunk.

    After a refusal, nothing has happened, and the upload can be registered.
    """

    session: int
    path: Path
    bound_to: UploadTarget
    staged: int
    content: Manifest
    digest: str
    attrs: Attrs


@message("fs.adopt_staged", UPLOADS)
class AdoptStaged(WorkerRequest[None]):
    """Allows a live upload to use a staged chunk."""

    session: int
    staged: int
    upload: int
    content: Manifest


@message("fs.end_staging")
class EndStaging(Notification):
    """Says that the worker no longer needs a staged chunk."""

    staged: int


@unchanging
class Registered:
    """The id of a live upload, and the published file that it changes, or 0 if the name is new."""

    upload: int
    file: int
    has_quota: bool = False


@message("fs.register", UPLOADS)
class RegisterUpload(WorkerRequest[Registered]):
    """Turns an inline upload into a live one without content. With `is_synced`, it continues from `bound_to.base`."""

    session: int
    path: Path
    bound_to: UploadTarget
    is_synced: bool
    waited_ms: int = 0
    """How long its close has waited for the staged chunk. This counts toward the deadline."""


@message("fs.end", UPLOADS)
class EndUpload(WorkerRequest[None]):
    """Ends an upload without publishing it. With `keep`, its last checkpoint remains as a partial upload."""

    session: int
    upload: int
    path: Path
    keep: bool


@message("fs.release")
class ReleaseUpload(Notification):
    """Ends an upload that has changed nothing in its published file. The node commits this later, in a batch."""

    session: int
    upload: int


@message("fs.base", UPLOADS)
class CurrentBase(WorkerRequest[Base]):
    """Returns the current version of the file to which an upload appends."""

    session: int
    upload: int


@message("fs.copy", UPLOADS)
class CopyData(WorkerRequest[None]):
    """Allows an upload to share the chunks of a file that is open for reading. `count` bytes will be copied."""

    session: int
    upload: int
    open: int
    content: Manifest
    count: int


@message("upload.revoked", REVOCATIONS)
class RevokeUpload(WorkerRequest[None]):
    """Informs a worker that another session has taken over one of its uploads, or that it was discarded."""

    upload: int
    is_discarded: bool = False


@message("upload.finish_blocks")
class FinishBlocks(WorkerRequest[bool]):
    """Ends the wait for further blocks of the user's FTP upload, if a rule is going to move or delete the file.

    The reply waits a few seconds for that rule, and says whether it has yet to act.
    """

    session: int
    path: Path
