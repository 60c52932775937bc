"""The admin API operation that describes the HTTPS port."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.server.components import Components

HTTPS = {
    "public_url": str,
    "ca": str,
    "problem": str,
    "certificate": ({"source": str, "names": [str], "expires": str}, None),
    "members": [{"name": str, "url": (str, None), "certificate_group": (int, None)}],
}


class HttpsApi:
    """The operation behind `raftmft https`. It works without a quorum."""

    def __init__(self, node: Components) -> None:
        self._node = node

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/https",
                "Show the members' HTTPS addresses, this node's certificate, and the "
                "CA of the cluster's own certificate",
                self._get,
                HTTPS,
            )
        ]

    async def _get(self, _: Call) -> Any:
        node = self._node
        loads = node.view.loads()
        urls = node.ports.urls()
        certificate = node.ports.certificate
        groups: dict[int, int] = {}
        members = []
        for member in sorted(node.view.members(), key=lambda member: member.name):
            audience = loads.get(member.id, {}).get("https_audience")
            members.append(
                {
                    "name": member.name,
                    "url": urls.get(member.id),
                    "certificate_group": groups.setdefault(audience, len(groups) + 1) if audience else None,
                }
            )
        return {
            "public_url": node.ports.public_url,
            "ca": node.ports.authority().decode(),
            "problem": node.ports.certificates.problem,
            "members": members,
            "certificate": certificate
            and {
                "source": certificate.source,
                "names": list(certificate.names),
                "expires": iso(int(certificate.end_s * 1000)),
            },
        }
