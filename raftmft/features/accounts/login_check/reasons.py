"""The ways to log in, the reasons against them, and the verdict that follows from those."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from typing import NamedTuple

from raftmft.core.identity.access.fields import USER
from raftmft.core.protocols import AS2, FTPS, HTTPS, SFTP
from raftmft.node.api.operations import ADMIN, MANAGER, OPERATOR

ADMITTED, DEPENDS, REFUSED = VERDICTS = ("admitted", "depends", "refused")
API_KEYS = "api-keys"
LABELS = {SFTP: "SFTP", FTPS: "FTPS", HTTPS: "Web client", API_KEYS: "API keys", AS2: "AS2"}
"""What gets a verdict. HTTPS has two, because few reasons against a sign-in apply to API keys."""


class Method(NamedTuple):
    """One way to log in. `service` is a key of LABELS."""

    service: str
    protocol: str
    credential: str


SFTP_KEY, SFTP_PASSWORD, SFTP_CERTIFICATE = (Method(SFTP, SFTP, one) for one in ("key", "password", "certificate"))
FTPS_PASSWORD = Method(FTPS, FTPS, "password")
WEB_PASSWORD = Method(HTTPS, HTTPS, "password")
WEB_SSO = Method(HTTPS, HTTPS, "single sign-on")
API_KEY = Method(API_KEYS, HTTPS, "API key")
AS2_MESSAGE = Method(AS2, AS2, "partner")

Methods = tuple[Method, ...]
PASSWORDS = (SFTP_PASSWORD, FTPS_PASSWORD, WEB_PASSWORD)
SSH_AND_FTP = (SFTP_KEY, SFTP_PASSWORD, SFTP_CERTIFICATE, FTPS_PASSWORD)
WEB = (WEB_PASSWORD, WEB_SSO)
ALL = (*SSH_AND_FTP, *WEB, API_KEY, AS2_MESSAGE)


class Fix(NamedTuple):
    """A command: its words, what it acts on, its further arguments, and the lowest role that may run it.

    If it changes one setting, that is `field`, whose current value is `value`.
    """

    action: str
    name: str = ""
    arguments: str = ""
    role: str = MANAGER
    field: str | None = None
    value: object = None

    @property
    def command(self) -> str:
        """The command line. Words in capitals are placeholders."""
        return " ".join(filter(None, ["raftmft", self.action, self.name and shlex.quote(self.name), self.arguments]))


class Reason(NamedTuple):
    """A fact about some methods, and the best verdict that it leaves them. With ADMITTED, it is only a note.

    `is_absence` marks a credential that the user does not have, which matters only if no other one works.
    """

    code: str
    verdict: str
    methods: Methods
    text: str
    fix: Fix | None = None
    is_absence: bool = False


def setting_fix(kind: str, name: str, field: str, value: object, wanted: str) -> Fix:
    """Returns the command that changes one setting of a user or group."""
    return Fix(
        f"{kind} set",
        name,
        f"--{field.replace('_', '-')} {shlex.quote(wanted)}",
        MANAGER if kind == USER else OPERATOR,
        field,
        value,
    )


def option_fix(key: str, value: str, wanted: str) -> Fix:
    """Returns the command that changes an option of the cluster."""
    return Fix("config set", key, wanted, ADMIN, "value", value)


def methods_of(protocol: str) -> Methods:
    """Returns the methods that use a protocol."""
    return tuple(method for method in ALL if method.protocol == protocol)


def verdict_of(method: Method, reasons: Iterable[Reason]) -> str:
    """Returns the worst verdict of the reasons that apply to a method."""
    return max((one.verdict for one in reasons if method in one.methods), key=VERDICTS.index, default=ADMITTED)


def best(verdicts: Iterable[str]) -> str:
    """Returns the verdict of alternatives."""
    return min(verdicts, key=VERDICTS.index, default=REFUSED)
