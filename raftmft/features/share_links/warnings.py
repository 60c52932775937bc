"""Finds the reasons why a link that works for its owner may not work for its recipient, or may expose files.

Nothing is resolved or contacted: a firewall, or a public name with a private address, goes unnoticed.
"""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from raftmft.core.identity.access.fields import REQUEST, moment_ms
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.links.records import ShareLink
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import HTTPS_PROXIES_KEY, PUBLIC_URL_KEY
from raftmft.core.protocols import HTTPS
from raftmft.core.rules.triggers import UPLOAD
from raftmft.core.state import Refuse
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.codes import code_obstacle
from raftmft.features.share_links.readers import readers_warning
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.text.display import clipped

_INTERNAL_DOMAINS = (
    ".localhost",
    ".local",
    ".localdomain",
    ".internal",
    ".intranet",
    ".lan",
    ".corp",
    ".home",
    ".home.arpa",
    ".svc",
)
_EVERYWHERE = frozenset({"*", "0.0.0.0/0"})


def warnings_of(
    machine: Machine,
    settings: Settings,
    mailer: Mailer,
    link: ShareLink,
    origin: str = "",
    *,
    part: set[str] | None = None,
) -> list[str]:
    """Returns one line for each reason. `origin` is the URL at which the owner reaches the server, if it is known.

    `part` has the groups of a manager who asks.
    """
    if machine.share_links.records.status(link, now_ms()):
        return []
    codes = [obstacle] if link.emails and (obstacle := code_obstacle(mailer)) else []
    return [*_of_account(machine, link, part), *codes, *_of_server(machine, settings, origin)]


def _of_account(machine: Machine, link: ShareLink, part: set[str] | None) -> Iterator[str]:
    profile = machine.profiles.of(link.user)
    namespace = machine.namespace
    if networks := [text for text in profile.each("networks") if _EVERYWHERE.isdisjoint(text.split(","))]:
        yield (
            f"the link works only from the networks in which {link.user} may log in "
            f"({clipped(' and '.join(networks))}); an administrator can allow others"
        )
    if hours := profile.each("hours"):
        yield f"the link works only during the login hours of {link.user} ({clipped(' and '.join(hours))})"
    if (expires := profile.own.get("expires")) and moment_ms(expires) < link.expires_ms:
        yield f"the link stops working early, because the account of {link.user} expires at {expires}"
    if selected := link.details.selected:
        if missing := selected - machine.share_links.records.selections.count_current(link.id, link.inode):
            yield f"the link has lost {missing} of its {selected} entries, which were moved, deleted or overwritten"
    if link.details.bytes_left == 0:
        yield "the link accepts no more files, because its size limit is reached"
    if link.kind == REQUEST:
        if readers := readers_warning(machine, link.user, link.path, part):
            yield readers
        if profile.view.is_private(link.path) and _has_rule_for_received(machine, link.user):
            yield (
                "the server processes files in /Received, but not those of a private request; move them there, or "
                "request them into that folder"
            )
        owner = Principal(0, "", "", link.uid, link.user, read_only=0, enabled=1)
        try:
            namespace.quota(owner, namespace.tree_of(link.inode)).check(1, 1)
        except Refuse:
            yield "the link accepts no files, because the quota is used up; remove some files"


def _has_rule_for_received(machine: Machine, user: str) -> bool:
    """Returns whether an upload rule names the directory in which requested files arrived before release 0.5.0."""
    facts = machine.rules.facts(user=user, path="/Received")
    return any(
        f"/{rule.spec.get('path')}".rstrip("/").endswith("/Received")
        for rule in machine.rules.reaching(UPLOAD, facts | machine.rules.protocol_facts(None, HTTPS))
    )


def _of_server(machine: Machine, settings: Settings, origin: str) -> Iterator[str]:
    if not (url := machine.options.get(PUBLIC_URL_KEY) or origin):
        yield f"the link has the address that its owner used, which may be internal; set the option {PUBLIC_URL_KEY}"
    elif host := _internal_host(url):
        yield (
            f"the address {clipped(host)} cannot be reached from the internet; an administrator can set a public "
            f"one in the option {PUBLIC_URL_KEY}"
        )
    elif settings.https_port and not settings.https_certificate and not machine.options.get(HTTPS_PROXIES_KEY):
        yield (
            "the server uses the cluster's own certificate, which visitors' browsers do not trust; an administrator "
            "can set https_certificate"
        )


def _internal_host(url: str) -> str:
    """Returns the host of a URL if it is a loopback or private address, or a name that only a local resolver knows."""
    try:
        host = (urlsplit(url).hostname or "").rstrip(".")
    except ValueError:  # the client chooses its Host header
        return url
    if (address := parse_host(host)) is not None:
        return "" if address.is_global else host
    return host if "." not in host or host.endswith(_INTERNAL_DOMAINS) else ""
