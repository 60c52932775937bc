"""Messages about drafts (protocols/https/links/drafts.py). Each is answered after a read barrier."""

from raftmft.immutable import unchanging
from raftmft.wire.worker.message import WorkerRequest, message
from raftmft.wire.worker.share_links import CreatedLink, CreateLink


@unchanging
class OwnDraft:
    """A draft, and the earliest time at which it is deleted."""

    id: int
    delete_ms: int


@message("drafts.prepare")
class PrepareDraft(WorkerRequest[OwnDraft]):
    """Checks that `link` could be sent after `files` more files with `size` bytes. Creates a draft if `draft` is 0."""

    link: CreateLink
    draft: int
    size: int
    files: int


@message("drafts.send")
class SendDraft(WorkerRequest[CreatedLink]):
    """Creates `link` for a draft, or for a new private directory if `draft` is 0. The link's path is ignored."""

    link: CreateLink
    draft: int


@message("drafts.list")
class ListDrafts(WorkerRequest[list[OwnDraft]]):
    """Lists the drafts of the session's user."""

    session: int


@message("drafts.delete")
class DeleteSending(WorkerRequest[None]):
    """Commits SendingDelete."""

    session: int
    draft: int
    link: int
