"""Commands that run a rule at an administrator's request."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7, Command, command
from raftmft.immutable import immutable


@command(920, RELEASE_0_5)
class RuleRunBegin(Command):
    """Audits the start of `rule run`. Value: {"run": this entry's index}."""

    rule: str
    path: str
    actor: str = ""


@command(921, RELEASE_0_5)
class RuleRun(Command):
    """Queues files until the rule's queue has no more space. Each is given by its location, its version, and whether
    it is a marker whose data is unfinished.

    Value: {"skipped": for each file that was examined, why it was skipped, or ""}.
    """

    rule: str
    run: int
    files: tuple[tuple[str, int, bool], ...]
    actor: str = ""


@immutable
class ResentFile:
    """The facts that a file had, and the `version` that has its content now.

    `key` is that of its upload in the transfer index. `copies` are the versions that rules have made from it.
    """

    key: int
    version: int
    location: str
    size: int
    digest: str
    arrival: int = 0
    time_ms: int = 0
    user: str = ""
    address: str = ""
    protocol: str = ""
    before: str = ""
    chain: tuple[str, ...] = ()
    copies: tuple[int, ...] = ()


@command(922, RELEASE_0_5)
class TransferResend(Command):
    """Queues some of the files of a resend, after which `left` remain. Value: {"run": int} for the next command.

    For a rule with batches, `batch` has the facts of the batch itself. With `force`, everything arrives now.
    """

    transfer: str
    rule: str
    rule_version: int
    files: tuple[ResentFile, ...]
    batch: ResentFile | None = None
    force: bool = False
    run: int = 0
    left: int = 0
    actor: str = ""


@command(1253, RELEASE_0_7)
class SelectionResend(TransferResend):
    """Like TransferResend, with the ID of each file's transfer. With a `connection`, the rule delivers only there."""

    transfers: tuple[str, ...] = ()
    connection: str = ""


@command(923, RELEASE_0_5)
class DownloadResend(Command):
    """Puts a downloaded file back at its location, which triggers no rule. Value: {}."""

    transfer: str
    file: ResentFile
    actor: str = ""
