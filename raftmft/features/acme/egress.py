"""This member's requests to the CA and its runs of the DNS program, and the checks of both."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

import trio

from raftmft import __version__
from raftmft.features.acme import needs
from raftmft.features.acme.client import CHECK_DIRECTORY, AcmeError, base64url
from raftmft.features.acme.model import is_https
from raftmft.features.base import Node
from raftmft.node.egress import http, running
from raftmft.node.egress.errors import Failed, UntrustedCertificate
from raftmft.node.runtime.failover import Service
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

REQUEST_LIMIT_S = 60.0
PROGRAM_LIMIT_S = 300.0
MAX_ANSWER_BYTES = 64 << 10


class LocalError(AcmeError):
    """This member cannot use `service`, but another one may."""

    def __init__(self, service: Service, text: str, advice: str = "") -> None:
        super().__init__(text, advice)
        self.service = service


class Egress:
    """`working` has the services whose last use has succeeded. All methods raise AcmeError."""

    def __init__(self, node: Node, spec: Mapping[str, Any]) -> None:
        self._machine = node.state.machine
        self._settings = node.settings
        self._spec = spec
        self.working: set[Service] = set()

    async def send(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> http.Answer:
        """Implements client.py's Send."""
        if not is_https(url):
            raise AcmeError(f"the CA refers to '{clipped(url, 80)}', which is not an HTTPS URL", CHECK_DIRECTORY)
        headers = {"user-agent": f"raftmft/{__version__}", **headers}
        self.working.discard(needs.CA)
        try:
            with trio.fail_after(REQUEST_LIMIT_S):
                answer = await http.request(
                    self._machine,
                    self._settings,
                    method,
                    url,
                    headers,
                    body,
                    ca=self._spec["ca"],
                    most_bytes=MAX_ANSWER_BYTES,
                )
        except UntrustedCertificate as failure:
            raise LocalError(needs.CA, failure.advising("give --ca-file")) from None
        except Failed as failure:
            raise LocalError(needs.CA, str(failure)) from None
        except trio.TooSlowError:
            raise LocalError(
                needs.CA,
                f"the CA did not answer within {REQUEST_LIMIT_S:.0f} s",
                f"check the firewall and the proxy of {self._settings.name}",
            ) from None
        if answer.status in (403, 407) and "json" not in answer.headers.get("content-type", ""):
            raise LocalError(
                needs.CA,
                f"a web filter or the CA's server answered {answer.status_text}",
                f"check --directory, and that {self._settings.name} may access it",
            )
        self.working.add(needs.CA)
        return answer

    async def run_program(self, verb: str, name: str, digest: str) -> None:
        """Adds or removes the TXT record of a challenge."""
        program = self._spec["dns_program"]
        member = self._settings.name
        service = needs.DNS_PROGRAM._replace(detail=f"{name} {digest}")
        self.working.discard(needs.DNS_PROGRAM)
        try:
            with trio.fail_after(PROGRAM_LIMIT_S):
                ran = await running.run_allowed(
                    self._settings, [program, verb, f"_acme-challenge.{name}.", base64url(bytes.fromhex(digest))]
                )
        except Failed as failure:
            raise LocalError(service, str(failure)) from None
        except trio.TooSlowError:
            raise LocalError(
                service, f"{program} did not end within {PROGRAM_LIMIT_S:.0f} s", f"check the program on {member}"
            ) from None
        if ran.status:
            # Its output may contain the credentials for the DNS, and the error is audited and shown to viewers.
            log.warning("%s %s failed: %s", program, verb, ran.last_line or "no error message")
            raise LocalError(
                service, f"{program} {verb} exited with status {ran.status}", f"see its message in the log of {member}"
            )
        self.working.add(needs.DNS_PROGRAM)

    async def check(self, service: str, detail: str) -> None:
        """Tries a service that has failed. The program repeats a cleanup, which also tests its credentials."""
        name, _, digest = detail.partition(" ")
        try:
            if service == needs.CA.name:
                await self.send("GET", self._spec["directory"], {}, b"")
            elif self._spec["dns_program"] and not {name, f"*.{name}"}.isdisjoint(self._spec["names"]):
                await self.run_program("cleanup", name, digest)
        except LocalError as error:
            raise AcmeError(error.line) from None
