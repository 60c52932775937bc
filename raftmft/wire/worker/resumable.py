"""Messages about resumable uploads (core/fs/resumable.py). Their writers use the messages of uploads.py."""

from raftmft.core.command import Path
from raftmft.core.fs.commands import ResumableSpec
from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import UPLOADS
from raftmft.wire.worker.message import WorkerRequest, message
from raftmft.wire.worker.uploads import Begun


@unchanging
class Progress:
    """The state of a resumable upload. `length` is None until the client has stated it."""

    number: int
    """Identifies the upload. Unlike a key, it is never used again."""
    offset: int
    length: int | None
    is_complete: bool
    """Whether the file is published or pending inspection. Having received all bytes does not imply that."""
    expires_ms: int
    metadata: str = ""
    """Only in the reply to QueryResumable, and beside a writer."""


@unchanging
class Resumed:
    """A resumable upload, and the writer that was begun for it, if any. `path` is only for reports."""

    progress: Progress
    begun: Begun | None = None
    path: Path = ()
    mtime: int | None = None


@message("resumable.create")
class CreateResumable(WorkerRequest[Resumed]):
    """Creates an upload, with a writer if it `has_content`. If the key is known, it continues that upload instead."""

    session: int
    spec: ResumableSpec
    has_content: bool


@message("resumable.put", UPLOADS)
class PutResumable(WorkerRequest[Progress | None]):
    """Creates and publishes a small upload in one entry. `stored` is its chunk in the stored form.

    The reply is None if nothing has happened and the upload needs CreateResumable, which includes every refusal.
    """

    session: int
    spec: ResumableSpec
    stored: bytes
    digest: str


@message("resumable.put_all", UPLOADS)
class PutResumables(WorkerRequest[int]):
    """Performs the first of these in order, without waiting between their entries. The reply is their number."""

    puts: list[PutResumable]


@message("resumable.check_put")
class CheckPut(WorkerRequest[bool]):
    """Asks whether PutResumable would succeed now, without a commit. If not, CreateResumable gives the reason."""

    session: int
    spec: ResumableSpec


@message("resumable.open")
class OpenResumable(WorkerRequest[Resumed]):
    """Begins a writer at `offset`, and revokes the previous one. A complete upload gets no writer."""

    session: int
    key: bytes
    offset: int
    length: int | None


@message("resumable.query")
class QueryResumable(WorkerRequest[Progress]):
    """Revokes the upload's writer, if it has one, and returns the state, which only a later request can change."""

    session: int
    key: bytes


@message("resumable.delete")
class DeleteResumable(WorkerRequest[None]):
    """Deletes an upload. If it `is_cancelled` by the client, the node records it as failed."""

    session: int
    key: bytes
    is_cancelled: bool
