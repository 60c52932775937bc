"""Messages with which the session's user changes one of their links; see core/links/changes.py."""

from raftmft.wire.worker.message import WorkerRequest, message


@message("share_links.extend")
class ExtendLink(WorkerRequest[None]):
    """`expires` is a time, or a duration from now."""

    session: int
    link: int
    expires: str


@message("share_links.mail")
class MailLink(WorkerRequest[None]):
    """Commits ShareLinkMail."""

    session: int
    link: int
    recipients: list[str]
    replaces: str
    is_resend: bool


@message("share_links.limit")
class LimitLink(WorkerRequest[None]):
    """Sets the download limit per recipient. 0 removes it."""

    session: int
    link: int
    max_per_recipient: int
