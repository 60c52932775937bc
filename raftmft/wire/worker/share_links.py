"""Messages about share links (protocols/https/links/). Each is answered after a read barrier."""

from dataclasses import field

from raftmft.core.command import Path
from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message

WRONG_GUESS = "wrong_guess"
"""The code of the rejection for a wrong password or one-time code."""
PROOF_LIFETIME_S = 3600


@unchanging
class LinkDetails:
    """See Details in core/links/records.py. A `max_bytes` of 0 means no limit."""

    message: str
    shows_sender: bool
    notifies: bool
    asks_name: bool
    max_bytes: int
    max_per_recipient: int = 0


@unchanging
class LinkRecipient:
    """See Recipient in core/links/records.py."""

    email: str
    state: str
    is_withdrawn: bool
    files: int
    used_ms: int
    downloads: int = 0
    mail_problem: str = ""


@unchanging
class LinkUse:
    """See Use in core/links/uses.py."""

    time_ms: int
    email: str
    name: str
    path: str
    size: int


@unchanging
class OwnLink:
    """A link as its owner sees it. `problem` says why it cannot be used at the moment, or is "".

    `selected` is the number of entries to which it is limited. A list of links has only the first of their `names`,
    and no message.
    """

    id: int
    kind: str
    path: Path
    is_file: bool
    ended_ms: int
    end_reason: str
    created_ms: int
    expires_ms: int
    has_password: bool
    emails: tuple[str, ...]
    max_downloads: int
    downloads: int
    uploads: int
    used_ms: int
    problem: str
    warnings: list[str]
    details: LinkDetails
    used_bytes: int
    selected: int
    names: list[bytes]
    recipients: list[LinkRecipient]
    is_private: bool
    content: str
    content_expires_ms: int


@unchanging
class UsedLink:
    """A link with a page of its uses and files. See Activity in core/links/uses.py."""

    link: OwnLink
    uses: list[LinkUse]
    files: list[tuple[str, int]]
    file_count: int
    is_truncated: bool
    has_more: bool


@unchanging
class EndedLinks:
    """A page of a user's ended links. `next` is the `before` of the following page."""

    links: list[OwnLink]
    next: int | None


@unchanging
class OwnLinks:
    """A user's links, and what new ones may have. `protections` are those that the user's groups require."""

    links: list[OwnLink]
    kinds: list[str]
    max_days: int
    can_send_codes: bool
    can_mail: bool
    can_notify: bool
    protections: list[str]
    password_requirements: str


@unchanging
class CreatedLink:
    """A new link. `public_url` is the option https.public_url."""

    link: OwnLink
    public_url: str
    token: str = field(repr=False)


@unchanging
class OpenedLink:
    """A link as a visitor finds it. `downloads_left` is None without a limit.

    `secret` logs the visitor in as a credential of the kind LINK. It is "" while the link is locked, and the worker
    must then reveal only whether a password or a code is needed. `cookie` is the visitor's new or existing one, and
    `identity` is derived from it. `sender` is the owner's name and address, if the link shows them. `is_personal`
    says that the token is that of one recipient.
    """

    kind: str
    path: Path
    file_size: int | None
    expires_ms: int
    downloads_left: int | None
    needs_password: bool
    needs_code: bool
    may_repeat: bool
    secret: str = field(repr=False)
    cookie: str = field(repr=False)
    identity: str = field(repr=False)
    is_personal: bool
    is_selection: bool
    sender: tuple[str, str] | None
    message: str
    asks_name: bool
    bytes_left: int | None
    max_per_recipient: int
    used_up_files: list[bytes]


@unchanging
class CountedDownload:
    """An admitted request for content, and which of its two possible ends must be reported."""

    download: int
    reports_delivery: bool
    reports_cut: bool


@message("share_links.create")
class CreateLink(WorkerRequest[CreatedLink]):
    """`expires` is a time or a duration, or "" for the default. `origin` is the URL that the owner is using.

    With `needs_code`, the `recipients` are added to the `emails`.
    """

    session: int
    kind: str
    path: Path
    expires: str
    password: str = field(repr=False)
    emails: list[str]
    max_downloads: int
    origin: str
    recipients: list[str]
    needs_code: bool
    names: list[bytes]
    details: LinkDetails


@message("share_links.list")
class ListLinks(WorkerRequest[OwnLinks]):
    """Lists the unexpired links of the session's user."""

    session: int
    origin: str


@message("share_links.show")
class ShowLink(WorkerRequest[UsedLink]):
    """Shows an active or ended link of the session's user."""

    session: int
    link: int
    origin: str
    page: int


@message("share_links.history")
class ListEndedLinks(WorkerRequest[EndedLinks]):
    """Searches the ended links of the session's user. `is_stored` selects those that still have private content."""

    session: int
    text: str
    before: int
    is_stored: bool


@message("share_links.readers")
class FindReaders(WorkerRequest[str]):
    """Returns a sentence about who else can read a directory of the session's user, or ""."""

    session: int
    path: Path


@message("share_links.withdraw")
class WithdrawLink(WorkerRequest[None]):
    """Locks one recipient out of a link of the session's user."""

    session: int
    link: int
    email: str


@message("share_links.revoke")
class RevokeLink(WorkerRequest[None]):
    """Revokes a link of the session's user."""

    session: int
    link: int


@message("share_links.open", LOGINS)
class OpenLink(WorkerRequest[OpenedLink]):
    """Looks up the link of a request. `proof` is the cookie that unlocks it, and `password` that of Basic
    authentication. `cookie` is the one that identifies the visitor, or "", and `software` is the User-Agent.
    `name` is what the visitor calls themselves. Only with `is_detailed` does the reply have `used_up_files`.
    """

    token: str = field(repr=False)
    address: str
    proof: str = field(repr=False)
    password: str = field(repr=False)
    cookie: str = field(repr=False)
    software: str
    name: str
    is_detailed: bool = False


@message("share_links.send_code", LOGINS)
class SendCode(WorkerRequest[None]):
    """Mails a code if the address is listed and the limits allow it. The reply does not depend on either."""

    token: str = field(repr=False)
    address: str
    password: str = field(repr=False)
    email: str


@message("share_links.unlock", LOGINS)
class UnlockLink(WorkerRequest[str]):
    """Checks the password and the code, as far as the link has them, and returns a proof."""

    token: str = field(repr=False)
    address: str
    password: str = field(repr=False)
    email: str
    code: str = field(repr=False)


@message("share_links.count")
class CountDownload(WorkerRequest[CountedDownload]):
    """Commits ShareLinkDownload."""

    session: int
    path: Path
    span: tuple[int, int] | None


@message("share_links.count_archived")
class CountArchived(WorkerRequest[list[int]]):
    """Commits ShareLinkArchive, or only predicts its value if `download` is 0.

    The first request for an archive names its `directory`, and waits briefly for the cut of an earlier attempt.
    """

    session: int
    download: int
    paths: list[Path]
    directory: Path | None


@message("share_links.delivered")
class ReportDelivery(WorkerRequest[None]):
    """Commits ShareLinkDelivered or ShareLinkCut."""

    download: int
    span: tuple[int, int] | None
    is_delivered: bool
