"""Derives the destination of a stored action. It runs in `apply`, so it accepts any line."""

from __future__ import annotations

import re
import shlex
import zlib
from functools import lru_cache
from typing import NamedTuple

from raftmft.core.rules.destinations.mail import account_of

CONNECTION = "connection "
CLUSTER_MAIL = "the cluster's mail server"
MDN_URL = "MDN URL of AS2 partner "
_NOUNS = {
    "push": "SFTP server",
    "mail": "mail server",
    "report": "mail server",
    "amqp": "AMQP broker",
    "kafka": "Kafka broker",
}
_VARIANT = " #"


class ActionTarget(NamedTuple):
    """Where an action goes. `name` is its destination, or "" for an action on the cluster's own files.

    `subject` identifies what it asks of the destination, such as its URL or the sender of its mail. `account` is that
    of its own mail server. If that is also the cluster's, `name` is CLUSTER_MAIL in place of `own_name` (store.py).
    """

    name: str = ""
    subject: int = 0
    has_login: bool = False
    is_push: bool = False
    account: tuple[str, ...] = ()
    own_name: str = ""
    has_only_key: bool = False


@lru_cache(4096)
def target_of(line: str, sealed: str) -> ActionTarget:
    """Actions that verify or reach a server in different ways get different names, because only one may be wrong."""
    try:
        kind, *words = shlex.split(line)
        given = dict(word.split("=", 1) for word in words)
        name = _name(kind, given).encode(errors="replace").decode()
    except ValueError, LookupError:
        return ActionTarget()
    access = [given.get(option, "").strip() for option in ("host_key", "ssh_rsa", "ca", "tls", "mechanism")]
    access.append(sealed if given.get("proxy") else "")
    if name and any(access) and name != CLUSTER_MAIL and not name.startswith(CONNECTION):
        name += f"{_VARIANT}{_checksum(' '.join(access)):08x}"
    has_login = bool(name and given.get("user"))
    if kind in ("mail", "report"):
        account = account_of(given) if given.get("server") else ()
        return ActionTarget(name, _checksum(given.get("from", "")), has_login, account=account)
    has_only_key = kind == "push" and bool(given.get("key")) and not given.get("password")
    return ActionTarget(name, _checksum(given.get("url", line)), has_login, kind == "push", has_only_key=has_only_key)


def is_mail_account(name: str) -> bool:
    """Whether a destination is the cluster's mail server, or another one with a login."""
    return name == CLUSTER_MAIL or (name.startswith(_NOUNS["mail"]) and "@" in name)


def label_of(name: str) -> str:
    """Returns the name of a destination as people see it."""
    return name.partition(_VARIANT)[0]


def _name(kind: str, given: dict[str, str]) -> str:
    if kind == "webhook":
        scheme, _, host, *_ = re.split("[/?]", given["url"].lower())
        return f"webhook {scheme}//{host.removesuffix(':443' if scheme == 'https:' else ':80')}"
    if kind == "command":
        return f"program {shlex.split(given['run'])[0]}"
    if kind not in _NOUNS:
        return ""
    if given.get("connection"):
        return CONNECTION + given["connection"]
    if kind in ("mail", "report") and not given.get("server"):
        return CLUSTER_MAIL
    user = given.get("user", "")
    return f"{_NOUNS[kind]} {user}{user and '@'}{given['server'].lower().removesuffix(':22')}"


def _checksum(text: str) -> int:
    return zlib.crc32(text.encode(errors="replace"))
