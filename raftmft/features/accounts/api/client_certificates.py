"""Admin API operations for the FTPS client certificates that are accepted without the clientAuth usage."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.identity.accepted_certificates import ACCEPT, WITHDRAW, ids_of, is_accepted
from raftmft.core.identity.access.fields import ACCEPTED_CERTIFICATES, CERTIFICATES, USER, Change, Fields, moment_ms
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.ftp_logins import needs_certificate
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import FTP_CAS_KEY, MAX_CERTIFICATES_CHARS
from raftmft.core.state import Refuse
from raftmft.node.api.attention import command_for
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.config.proposing import arrange
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.listener.client_cas import describe
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest
from raftmft.text import certificate_lists
from raftmft.text.certificate_lists import fingerprints_of, id_of, parts_of_id

_ROW = {"user": str, "fingerprint": str, "expires": str, "state": str}
_USERS = "SELECT name FROM terms WHERE kind = ? AND json_extract(fields, '$.' || ?) != '' ORDER BY name"


class ClientCertificatesApi:
    """The operations behind `raftmft ftp client-cert`."""

    def __init__(self, machine: Machine, epoch: Epoch) -> None:
        self._machine = machine
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = f"{V1}/ftp/client-certs"
        certificate = Field(
            "certificate",
            "text",
            "the certificate in PEM format, or its id from a refused login",
            required=True,
            most=MAX_CERTIFICATES_CHARS,
        )
        return [
            ApiOperation(
                "GET",
                path,
                "List the FTPS client certificates that are accepted without the clientAuth usage",
                self._list,
                {"certificates": [_ROW]},
            ),
            ApiOperation(
                "POST",
                f"{path}/{{user}}",
                "Accept one FTPS client certificate without the clientAuth usage",
                self._accept,
                {**_ROW, "warnings": [str]},
                OPERATOR,
                body=(certificate,),
            ),
            ApiOperation(
                "DELETE",
                f"{path}/{{user}}/{{fingerprint}}",
                "Stop accepting an FTPS client certificate",
                self._remove,
                {"warnings": [str]},
                OPERATOR,
            ),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        has_ca = bool(self._machine.options.get(FTP_CAS_KEY))
        return {"certificates": await read_view(self._machine.path, lambda view: _rows(view, has_ca))}

    async def _accept(self, call: Call) -> Any:
        with validating():
            certificate, warnings = _read(call.body["certificate"].strip())
        expires = parts_of_id(certificate)[1]
        if moment_ms(expires) <= now_ms():
            raise BadRequest(f"the certificate expired at {expires}; ask the partner for the current one")
        user = await self._change(call, ACCEPT, certificate)
        if not (has_ca := bool(self._machine.options.get(FTP_CAS_KEY))):
            warnings.append(
                "no CA is trusted, so the nodes ask no client for a certificate; run raftmft ftp client-ca "
                "add FILE with only the partner's own certificate"
            )
        return {
            **_row(user, self._machine.catalog.terms(USER, user), certificate, has_ca),
            "warnings": [*warnings, *self._if_optional(user)],
        }

    async def _remove(self, call: Call) -> Any:
        with validating():
            fingerprint = fingerprints_of(parts_of_id(call.path["fingerprint"])[0])
        user = await self._change(call, WITHDRAW, fingerprint)
        warnings = list(self._if_optional(user))
        if self._machine.catalog.terms(USER, user).get(CERTIFICATES) == fingerprint:
            warnings.append(
                "this is the only fingerprint that the user lists, so it stays listed, and FTPS still "
                f"requires it; replace it with {command_for('user set', user)} --ftp-certificates"
            )
        return {"warnings": warnings}

    async def _change(self, call: Call, verb: str, certificate: str) -> str:
        """Commits the change, and returns the user's stored name."""
        await self._epoch.barrier()
        name: str = call.path["user"]
        user = name if self._machine.catalog.has(USER, name) else composed(name)
        await arrange(self._epoch, [Change(verb, USER, user, {"certificate": certificate})], call.actor)
        return user

    def _if_optional(self, user: str) -> Iterator[str]:
        profile = self._machine.profiles.get(user)
        if profile is not None and not needs_certificate(self._machine.options, profile):
            yield (
                f"the user can log in without a certificate; to require one, run {command_for('user set', user)} "
                "--ftp-certificate-required"
            )


def _read(text: str) -> tuple[str, list[str]]:
    """Returns the id that the text is or contains, and warnings. Raises ValueError."""
    if "PRIVATE KEY-----" in text:
        raise ValueError("the text contains a private key; give only the certificate")
    fingerprint, expires = parts_of_id(text)
    try:
        if expires and "-----" not in text:
            moment_ms(expires)
            return f"{fingerprints_of(fingerprint)}@{expires}", []
        first, *rest = map(describe, certificate_lists.parse(text))
    except ValueError, Refuse:
        raise ValueError(
            "give a certificate in PEM format, or the whole id from the refused login, like "
            "SHA256:HEX@TIME; see raftmft user refusals"
        ) from None
    leaves = [one for one in (first, *rest) if not one.is_ca]
    if len(leaves) != 1 and (rest or not first.is_self_issued):
        raise ValueError("give the partner's own certificate, not that of a CA, and only one at a time")
    own = (leaves or [first])[0]
    warnings = []
    if all(one.has_client_usage for one in (first, *rest)):
        warnings.append(
            "this certificate has the clientAuth usage, so accepting it helps only if its issuer lacks "
            "the usage; otherwise, trust it with raftmft ftp client-ca add"
        )
    return id_of(own.fingerprint, own.expires), warnings


def _rows(view: ConfigView, has_ca: bool) -> list[Fields]:
    users = {name: view.catalog.terms(USER, name) for (name,) in view.catalog.rows(_USERS, USER, ACCEPTED_CERTIFICATES)}
    return [_row(name, terms, one, has_ca) for name, terms in users.items() for one in ids_of(terms)]


def _row(user: str, terms: Fields, certificate: str, has_ca: bool) -> Fields:
    fingerprint, expires = parts_of_id(certificate)
    end_ms = moment_ms(expires)
    state = "expired" if end_ms <= now_ms() else "accepted" if is_accepted(terms, certificate) else "revoked"
    if state == "accepted" and not has_ca:
        state = "inactive"  # no client is asked for a certificate
    return {"user": user, "fingerprint": fingerprint, "expires": iso(end_ms), "state": state}
