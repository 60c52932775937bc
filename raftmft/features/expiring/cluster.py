"""Finds the certificates of the cluster itself. Each member reports those of its own ports."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raftmft.core.members.certificates import LISTED
from raftmft.core.options import FTP_CAS_KEY
from raftmft.features.base import Node
from raftmft.node.api.expiries import Expiry, ExpirySearch, certificates_of
from raftmft.node.listener.https_certificate import ACME, SITE
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.text.certificate_lists import pem_of
from raftmft.text.display import clipped

ASK_LIMIT_S = 2.0
_AUTOMATIC = "It is renewed automatically; if that is overdue, check the member's log."


class ClusterCertificates:
    """The CA, the members' certificates, those of their ports, and the CAs of FTPS clients."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._machine = node.state.machine
        self._request = MemberRequest(node.me, node.links, "expiring.ports", contained(self._own_ports))

    async def find(self, search: ExpirySearch) -> None:
        """Adds them all."""
        node = self._node
        names = self._machine.members.names()
        search.add(self._in_state())
        present = [member for member in names if member == node.me or node.view.is_here(member)]
        answers = await self._request.ask_all(present, {}, ASK_LIMIT_S)
        for member, name in names.items():
            answer = answers.get(member, "it does not respond")
            try:
                search.add([_of_port(name, *port) for port in answer["ports"]])
            except TypeError, ValueError, KeyError, OverflowError:
                search.unchecked.append(f"the ports of member {name}: {clipped(str(answer))}")

    def _in_state(self) -> Iterator[Expiry]:
        authority = self._node.authority
        for what, end_ms in (
            ("certificate authority", authority.end_ms()),
            ("previous certificate authority", authority.switch_ms()),
        ):
            yield Expiry(
                "certificate",
                "cluster",
                "",
                what,
                end_ms,
                "Give the clients that trust it the new bundle.",
                "raftmft ca status",
                is_quiet=True,
            )
        listed = sorted(
            (row.not_after_ms, row.name) for row in self._machine.certificates.list() if row.state == LISTED
        )
        for name, end_ms in {name: end_ms for end_ms, name in listed}.items():
            yield Expiry("certificate", "member", name, "member certificate", end_ms, _AUTOMATIC, "raftmft cert renew")
        pem = "".join(map(pem_of, self._machine.options.get(FTP_CAS_KEY)))
        yield from certificates_of("ftps-clients", "", pem, "raftmft ftp client-ca add FILE")

    async def _own_ports(self, _member: str, _arguments: dict[str, Any]) -> dict[str, Any]:
        """Returns for each port its name, the validity in Unix time, and the setting with the site's file, if any."""
        node = self._node
        begin_ms, end_ms = node.admin_tls.validity
        ports = [
            ["admin", begin_ms // 1000, end_ms // 1000, "admin_certificate" if node.settings.admin_certificate else ""]
        ]
        if (served := node.ports.certificate) is not None and served.source != ACME:
            protocol = node.ports.certificate_protocol
            ports.append([protocol, served.begin_s, served.end_s, "https_certificate" if served.source == SITE else ""])
            if served.rsa is not None:
                ports.append([protocol, served.rsa.begin_s, served.rsa.end_s, "https_rsa_certificate"])
        return {"ports": ports}


def _of_port(member: str, port: str, begin_s: float, end_s: float, setting: str) -> Expiry:
    fix = f"Replace the file that the member's setting {setting} names." if setting else _AUTOMATIC
    return Expiry(
        "certificate",
        "member",
        member,
        f"certificate of the {port} port",
        1000 * int(end_s),
        fix,
        "raftmft doctor",
        1000 * int(begin_s),
    )
