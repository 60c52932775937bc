"""Commands that create, use and revoke share links. `address` is always that of the visitor."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, WEB_ACCESS, Command, Frees, Path, command
from raftmft.immutable import immutable


@command(300, WEB_ACCESS, Frees.NEVER)
class ShareLinkCreate(Command):
    """Creates a link that belongs to the session's user. `max_downloads` 0 means no limit. Value: {"id": int}."""

    session: int
    kind: str
    path: Path
    token_hash: str
    expires_ms: int
    password_hash: str = ""
    emails: tuple[str, ...] = ()
    max_downloads: int = 0


@immutable
class Addressee:
    """A recipient of a new link, with the hash of a token of its own. `sealed` has that token for the message."""

    email: str
    token_hash: str
    sealed: bytes


@command(570, RELEASE_0_4, Frees.NEVER)
class ShareLinkSend(ShareLinkCreate):
    """Creates a link with details (records.py), and queues a message for each recipient. Value: {"id": int}.

    If there are `names`, a share link shows only those entries of its folder.
    """

    recipients: tuple[Addressee, ...] = ()
    names: tuple[bytes, ...] = ()
    message: str = ""
    shows_sender: bool = False
    notifies: bool = False
    asks_name: bool = False
    max_bytes: int = 0


@command(950, RELEASE_0_5, Frees.NEVER)
class ShareLinkSendLimited(ShareLinkSend):
    """Like ShareLinkSend, with a download limit per recipient (recipient_limits.py), or 0 for none."""

    max_per_recipient: int = 0


@command(951, RELEASE_0_5, Frees.NEVER)
class ShareLinkExtend(Command):
    """Postpones the expiry of a link of the session's user. Value: {}."""

    session: int
    link: int
    expires_ms: int


@command(952, RELEASE_0_5)
class ShareLinkMail(Command):
    """Mails a link of the session's user to new or withdrawn recipients, after withdrawing it from `replaces` unless
    that is "". With `is_resend`, they must be current recipients instead. Value: {"sessions": [ended]}.
    """

    session: int
    link: int
    recipients: tuple[Addressee, ...]
    replaces: str = ""
    is_resend: bool = False


@command(953, RELEASE_0_5, Frees.NEVER)
class ShareLinkLimit(Command):
    """Changes the limit of ShareLinkSendLimited, for a link of the session's user. Value: {}."""

    session: int
    link: int
    max_per_recipient: int


@command(954, RELEASE_0_5, Frees.NEVER)
class ShareLinkArchive(Command):
    """Counts files of a zip archive toward the visitor's own limit. `download` is the "id" of its ShareLinkDownload.

    Value: {"used_up": [the positions of the paths that must be left out]}.
    """

    session: int
    download: int
    paths: tuple[Path, ...]


@command(571, RELEASE_0_4)
class ShareLinkWithdraw(Command):
    """Locks one recipient out. `session` and `actor` are those of ShareLinkRevoke. Value: {"sessions": [ended]}."""

    link: int
    email: str
    session: int = 0
    actor: str = ""


@command(301, WEB_ACCESS)
class ShareLinkRevoke(Command):
    """Deletes a link for its owner's `session` or, if that is 0, for the administrator `actor`.

    Value: {"id": int, "sessions": [the sessions of visitors that have ended]}.
    """

    link: int
    session: int = 0
    actor: str = ""


@command(302, WEB_ACCESS, Frees.NEVER)
class ShareLinkDownload(Command):
    """Admits one request for content, and counts it unless it continues a download.

    `span` is the requested range of bytes, without its end, or None for a whole file or a zip.

    Value: {"download": the ID for ShareLinkDelivered, or 0 if the reply already counts as delivered}. From feature
    level 13, "id" is the ID for ShareLinkCut.
    """

    session: int
    path: Path
    span: tuple[int, int] | None = None


@command(303, WEB_ACCESS, Frees.NEVER)
class ShareLinkDelivered(Command):
    """Reports that the whole reply to a request of ShareLinkDownload has reached the visitor. Value: {}."""

    download: int
    span: tuple[int, int] | None = None


@command(491, RELEASE_0_4, Frees.NEVER)
class ShareLinkCut(Command):
    """Reports that a request of ShareLinkDownload has ended without evidence of its delivery. Value: {}."""

    download: int
    span: tuple[int, int] | None = None


@command(304, WEB_ACCESS, Frees.NEVER)
class ShareLinkTry(Command):
    """Uses up one of the link's attempts, before a node checks a password. Value: {}."""

    link: int


@command(305, WEB_ACCESS, Frees.NEVER)
class ShareLinkTried(Command):
    """Records the result of checking a password. A correct password returns the attempt. Value: {}."""

    link: int
    member: str
    address: str
    is_correct: bool


@command(966, RELEASE_0_5, Frees.NEVER)
class ShareLinkWrongPassword(ShareLinkTried):
    """Like ShareLinkTried. A repetition (identity/brute_force.py) also returns the attempt."""

    fingerprint: bytes


@command(572, RELEASE_0_4, Frees.NEVER)
class ShareLinkCodeSend(Command):
    """Stores the hash of a code for one of the link's addresses, and queues the message. Value: {}.

    `sealed` has the code itself.
    """

    link: int
    member: str
    address: str
    email: str
    code_hash: str
    sealed: bytes = b""


@command(307, WEB_ACCESS, Frees.NEVER)
class ShareLinkCodeRedeem(Command):
    """Uses up the code if it is correct, and one of the link's attempts otherwise. Value: {"is_correct": bool}."""

    link: int
    member: str
    address: str
    email: str
    code_hash: str


@command(308, WEB_ACCESS, Frees.NEVER)
class ShareLinkRefused(Command):
    """Audits `times` refused uses of a link, of which the last had this address and reason. Value: {}."""

    link: int
    member: str
    address: str
    reason: str
    times: int = 1
