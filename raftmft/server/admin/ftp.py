"""The admin API operations for FTPS: the members' ports, and the CAs of client certificates."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import OPTION, Change
from raftmft.core.options import FTP_CAS_KEY, MAX_CERTIFICATES_CHARS, OPTIONS
from raftmft.core.outcome import Code
from raftmft.core.protocols import FTPS
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.proposing import arrange
from raftmft.node.listener.client_cas import check_client_cas, describe
from raftmft.node.listener.ftp_members import MemberFtp
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.server.components import Components
from raftmft.text import certificate_lists
from raftmft.text.addresses import address_text
from raftmft.wire.gateway import IMPLICIT_FTPS

_TEXT = (str, None)
CLIENT_CAS = {"client_cas": [{"fingerprint": str, "subject": str, "expires": str, "has_client_usage": bool}]}
_HOST = {
    "name": str,
    "is_known": bool,
    "explicit": _TEXT,
    "implicit": _TEXT,
    "passive_ports": _TEXT,
    "advertise": _TEXT,
    "unavailable": _TEXT,
}
FTP = {
    "members": [_HOST],
    "gateways": [_HOST],
    "options": [{"key": str, "value": str}],
    "problem": str,
    "certificate": ({"source": str, "names": [str], "expires": str}, None),
    **CLIENT_CAS,
}


class FtpApi:
    """The operations behind `raftmft ftp`. `ftp show` works without a quorum."""

    def __init__(self, node: Components) -> None:
        self._node = node

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = f"{V1}/ftp/client-cas"
        pem = Field(
            "certificate",
            "text",
            "one or more CA certificates in PEM format",
            required=True,
            most=MAX_CERTIFICATES_CHARS,
        )
        return [
            ApiOperation(
                "GET",
                f"{V1}/ftp",
                "Show the members' FTP ports, the FTP options and this node's certificate",
                self._get,
                FTP,
            ),
            ApiOperation("GET", path, "List the CAs of FTPS client certificates", self._list, CLIENT_CAS),
            ApiOperation(
                "POST",
                path,
                "Trust a CA for FTPS client certificates",
                self._add,
                {**CLIENT_CAS, "warnings": [str]},
                body=(pem,),
            ),
            ApiOperation(
                "DELETE",
                f"{path}/{{fingerprint}}",
                "Stop trusting a CA for FTPS client certificates",
                self._remove,
                CLIENT_CAS,
                where=(Field("fingerprint", "text", "the CA's SHA-256 fingerprint"),),
            ),
        ]

    async def _get(self, _: Call) -> Any:
        ports = self._node.ports
        options = self._node.state.machine.options
        members = [
            {"name": member.name, "is_known": ftp is not None, **_shown(member.host, ftp or MemberFtp())}
            for member, ftp in await ports.ftp_members.collect()
        ]
        rows = [options.row(key) for key in OPTIONS if key.startswith("ftp.") and key != FTP_CAS_KEY]
        certificate = ports.certificate if ports.ftp else None
        return {
            "members": members,
            "options": [{"key": row.key, "value": row.value} for row in rows if row],
            "gateways": [_gateway(one) for one in ports.gateways() if one.may_have_ftps],
            "problem": ports.certificates.problem if ports.ftp else "",
            **self._client_cas(),
            "certificate": certificate
            and {
                "source": certificate.source,
                "names": list(certificate.names),
                "expires": iso(int(certificate.end_s * 1000)),
            },
        }

    async def _list(self, _: Call) -> Any:
        await self._node.epoch.barrier()
        return self._client_cas()

    async def _add(self, call: Call) -> Any:
        with validating():
            check_client_cas(call.body["certificate"])
        added = certificate_lists.parse(call.body["certificate"])
        if not added:
            raise BadRequest("the text contains no certificate; give the CA's certificate in PEM format")
        stored = await self._stored()
        answer = await self._replace(stored, tuple(dict.fromkeys((*stored, *added))), call.actor)
        return answer | {
            "warnings": [
                f"{one.subject or one.fingerprint} lacks the clientAuth usage, so trusting it is not enough; "
                "also accept each partner's certificate with raftmft ftp client-cert accept USER FILE"
                for one in map(describe, added)
                if not one.has_client_usage
            ]
        }

    async def _remove(self, call: Call) -> Any:
        with validating():
            fingerprint = certificate_lists.fingerprints_of(call.path["fingerprint"])
        stored = await self._stored()
        kept = tuple(one for one in stored if certificate_lists.fingerprint_of(one) != fingerprint)
        if kept == stored:
            raise Rejected(Code.NOT_FOUND, "no trusted CA has this fingerprint; see raftmft ftp client-ca list")
        return await self._replace(stored, kept, call.actor)

    async def _stored(self) -> tuple[bytes, ...]:
        await self._node.epoch.barrier()
        return tuple(self._node.state.machine.options.get(FTP_CAS_KEY))

    async def _replace(self, old: tuple[bytes, ...], new: tuple[bytes, ...], actor: str) -> Any:
        """Raises Rejected if the list has changed since `old` was read, since that change would be undone."""
        fields = {"value": certificate_lists.render(new), "expected": certificate_lists.render(old)}
        await arrange(self._node.epoch, [Change("set", OPTION, FTP_CAS_KEY, fields)], actor)
        return self._client_cas()

    def _client_cas(self) -> dict[str, Any]:
        authorities = map(describe, self._node.state.machine.options.get(FTP_CAS_KEY))
        return {
            "client_cas": [
                {
                    "fingerprint": one.fingerprint,
                    "subject": one.subject,
                    "has_client_usage": one.has_client_usage,
                    "expires": iso(int(one.expires.timestamp() * 1000)),
                }
                for one in authorities
            ]
        }


def _gateway(gateway: KnownGateway) -> dict[str, Any]:
    report = gateway.report
    ftp = MemberFtp(
        report.ports.get(FTPS, 0), report.ports.get(IMPLICIT_FTPS, 0), report.passive_ports, report.advertise
    )
    return {"name": gateway.name, "is_known": gateway.is_connected, **_shown(report.listen or "*", ftp)}


def _shown(host: str, ftp: MemberFtp) -> dict[str, str | None]:
    return {
        "explicit": address_text(host, ftp.port) if ftp.port else None,
        "implicit": address_text(host, ftp.implicit_port) if ftp.implicit_port else None,
        "passive_ports": ftp.passive_ports or None,
        "advertise": ftp.advertise or None,
        "unavailable": ftp.unavailable or None,
    }
