"""One member's attempt to get a certificate.

The attempt can end after any step, and the next one continues from the status that the CA reports. For that, the
account key is committed before it is registered, the order and its key before anything is validated, and the challenges
before the CA is asked to check them. If a member dies before it has committed an order, that order merely expires.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import trio

from raftmft.cluster.certificates import SealBroken, make_key
from raftmft.core.acme.commands import AcmeFailed, AcmeIssued, AcmeSave
from raftmft.core.acme.state import ACCOUNT_KEY, CERTIFICATE_KEY, EAB_KEY, REFUSED, AcmeState
from raftmft.core.command import Command
from raftmft.features.acme import certificates
from raftmft.features.acme.client import (
    CHECK_DIRECTORY,
    AcmeError,
    Authorization,
    Challenge,
    Client,
    Order,
    Problem,
    base64url,
    parsed,
    read_directory,
)
from raftmft.features.acme.model import is_https
from raftmft.features.acme.progress import Progress
from raftmft.features.base import Node
from raftmft.node.egress import allowed_addresses, http, running
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.jobs import Assignment
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

REQUEST_LIMIT_S, PROGRAM_LIMIT_S = 60.0, 300.0
MAX_ANSWER_BYTES = 64 << 10
_TLS_ADVICE = "check that port 443 of every address of the name reaches the HTTPS port, and that no proxy ends TLS"
_DNS_ADVICE = "check that the program publishes the TXT record, or raise --dns-wait"


class OrderAttempt:
    """Implements node/runtime/jobs.py's Attempt."""

    def __init__(self, node: Node, assignment: Assignment, progress: Progress) -> None:
        self._node, self._progress, self._machine = node, progress, node.state.machine
        self._job, self._attempt = assignment.job, assignment.attempt
        self._spec = self._stored().spec
        self._issued: AcmeIssued | None = None

    async def perform(self) -> None:
        """Raises RaftmftError."""
        if not (self._spec["dns_program"] or self._node.settings.https_port or self._node.ports.urls()):
            raise AcmeError("no member has an HTTPS port on which the CA could validate the names",
                            "set https_port in raftmft.toml, or give --dns-program")
        self._progress.step = "contacting the CA"
        client = await self._log_in()
        url, order, key = await self._continue_order(client) or await self._begin_order(client)
        if order.status in ("pending", "invalid"):
            await self._validate(client, order)
            order = await client.get(Order, url, wait_while={"pending"})
        self._progress.step = "waiting for the certificate"
        if order.status == "ready":
            request = certificates.signing_request(key, self._spec["names"])
            await client.post(order.finalize, {"csr": base64url(request)}, "to issue the certificate")
        order = await client.get(Order, url, wait_while={"pending", "ready", "processing"})  # a replica may lag
        if order.status != "valid" or not order.certificate:
            raise (order.error or Problem()).error(f"the order is {clipped(order.status, 20)}", "see the CA's log",
                                                   kind=REFUSED)
        answer = await client.post(order.certificate, None, "to send the certificate")
        chain, certificate = await trio.to_thread.run_sync(certificates.checked, answer.body, key, self._spec["names"],
                                                           datetime.now(UTC))
        await trio.sleep(max(0, certificate.begin_s - time.time()))  # the CA's clock may be a little ahead
        self._issued = AcmeIssued(self._job, self._attempt, chain, int(certificate.begin_s * 1000),
                                  int(certificate.end_s * 1000))

    async def conclude(self, error: Exception | None) -> Command:
        """Also removes the DNS records of all attempts. A canceled one leaves them, because the next may need them."""
        for name, digest in self._stored().challenges if self._spec["dns_program"] else ():
            try:
                await self._run_program("cleanup", name, digest)
            except AcmeError as failure:
                log.warning("the TXT record _acme-challenge.%s was not removed: %s", name, failure)
        if error is None and self._issued is not None:
            log.info("the CA has issued a certificate for %s", ", ".join(self._spec["names"]))
            return self._issued
        log.warning("the order of a certificate has failed: %s", error)
        known = error if isinstance(error, AcmeError) else AcmeError(str(error), "see raftmft status")
        return AcmeFailed(self._job, self._attempt, str(known), known.advice, known.kind,
                          int(known.retry_after_s * 1000))

    async def _log_in(self) -> Client:
        spec, directory = self._spec, await read_directory(self._send, self._spec["directory"])
        if directory.meta.termsOfService and not spec["agree_terms"]:
            raise AcmeError(f"the CA requires that you agree to {clipped(directory.meta.termsOfService)}",
                            "read these terms, and enable ACME again with --agree-terms")
        if (key := self._opened(ACCOUNT_KEY, self._stored().sealed_account_key)) is None:
            key = make_key()
            await self._save(sealed_account_key=await self._node.vault.seal(ACCOUNT_KEY, key))
        client, contact = Client(self._send, directory, key), [f"mailto:{spec['contact']}"] if spec["contact"] else []
        if not await client.find_account(contact):
            eab_key = self._opened(EAB_KEY, self._stored().sealed_eab_key) or b""
            if spec["eab_kid"] and not eab_key:
                raise AcmeError("the key of the external account is not available", "give it with --eab-key-file")
            await client.create_account(contact, spec["agree_terms"], spec["eab_kid"], eab_key)
        if client.account_url != self._stored().account_url:
            await self._save(account_url=client.account_url)
        return client

    async def _continue_order(self, client: Client) -> tuple[str, Order, bytes] | None:
        stored = self._stored().order
        if stored is None or (key := self._opened(CERTIFICATE_KEY, stored.sealed_key)) is None:
            return None
        try:
            order = await client.get(Order, stored.url)
        except AcmeError as error:
            if error.status in (400, 401, 403, 404) and error.problem != "badNonce":  # the CA has forgotten it
                return None
            raise
        # An earlier job has reported its failure, and the cause may have been fixed since.
        return None if order.status == "invalid" and self._attempt == 1 else (stored.url, order, key)

    async def _begin_order(self, client: Client) -> tuple[str, Order, bytes]:
        key = await trio.to_thread.run_sync(certificates.new_key, self._spec["key_type"])
        sealed_key = await self._node.vault.seal(CERTIFICATE_KEY, key)
        identifiers = [{"type": "dns", "value": name} for name in self._spec["names"]]
        answer = await client.post(client.directory.newOrder, {"identifiers": identifiers}, "the order")
        url, order = answer.headers.get("location", ""), parsed(Order, answer)
        await self._save(order_url=url, sealed_key=sealed_key)
        return url, order, key

    async def _validate(self, client: Client, order: Order) -> None:
        is_by_dns = bool(self._spec["dns_program"])
        pending: dict[str, tuple[str, Challenge]] = {}
        for url in order.authorizations[:len(self._spec["names"])]:
            authorization = await client.get(Authorization, url)
            if authorization.status == "pending":
                pending[url] = self._choose(authorization, "dns-01" if is_by_dns else "tls-alpn-01")
            else:
                self._require_valid(authorization)
        if not pending or order.status != "pending":
            return
        digests = tuple((name, client.digest_of(challenge).hex()) for name, challenge in pending.values())
        await self._save(challenges=digests)
        if is_by_dns:
            self._progress.step = "setting the DNS records"
            for name, digest in digests:
                await self._run_program("present", name, digest)
            self._progress.step = f"waiting {self._spec['dns_wait_s']} s for the name servers"
            await trio.sleep(self._spec["dns_wait_s"])
        for url, (name, challenge) in pending.items():
            self._progress.step = f"the CA is validating {name}"
            if challenge.status == "pending":
                await client.post(challenge.url, {}, f"to validate {name}")
            self._require_valid(await client.get(Authorization, url, wait_while={"pending"}))

    def _choose(self, authorization: Authorization, kind: str) -> tuple[str, Challenge]:
        name = authorization.identifier.value.lower().removeprefix("*.")
        if {name, f"*.{name}"}.isdisjoint(self._spec["names"]):  # it would become an argument of the program
            raise AcmeError(f"the CA asks for a proof for {clipped(name, 64)}, which was not ordered", CHECK_DIRECTORY)
        for challenge in authorization.challenges:
            if challenge.type == kind:
                return name, challenge
        raise AcmeError(f"the CA does not offer the challenge {kind} for {name}",
                        "give --dns-program" + " none" * (kind == "dns-01"))

    def _require_valid(self, authorization: Authorization) -> None:
        if authorization.status != "valid":
            problem = authorization.error or Problem(detail=f"its authorization is {authorization.status}")
            raise problem.error(f"the CA could not validate {clipped(authorization.identifier.value, 64)}",
                                _DNS_ADVICE if self._spec["dns_program"] else _TLS_ADVICE, kind=REFUSED)

    async def _run_program(self, verb: str, name: str, digest: str) -> None:
        program, settings = self._spec["dns_program"], self._node.settings
        advice = f"check the program on {settings.name}"
        try:
            with trio.fail_after(PROGRAM_LIMIT_S):
                ran = await running.run_allowed(
                    settings, [program, verb, f"_acme-challenge.{name}.", base64url(bytes.fromhex(digest))])
        except Failed as failure:
            raise AcmeError(str(failure)) from None
        except trio.TooSlowError:
            raise AcmeError(f"{program} did not end within {PROGRAM_LIMIT_S:.0f} s", advice) from None
        if ran.status:
            # Its output may contain the credentials for the DNS, and the error is audited and shown to viewers.
            log.warning("%s %s failed: %s", program, verb, ran.last_line or "no error message")
            raise AcmeError(f"{program} {verb} exited with status {ran.status}",
                            f"see its message in the log of {settings.name}")

    async def _send(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> http.Answer:
        if not is_https(url):
            raise AcmeError(f"the CA refers to '{clipped(url, 80)}', which is not an HTTPS URL", CHECK_DIRECTORY)
        try:
            with trio.fail_after(REQUEST_LIMIT_S):
                return await http.request(self._machine, self._node.settings, method, url, headers, body,
                                          ca=self._spec["ca"], most_bytes=MAX_ANSWER_BYTES)
        except Failed as failure:
            raise AcmeError(str(failure).replace(allowed_addresses.GIVE_CA, "give --ca-file")) from None
        except trio.TooSlowError:
            raise AcmeError(f"the CA did not answer within {REQUEST_LIMIT_S:.0f} s",
                            f"check the firewall and the proxy of {self._node.settings.name}") from None

    async def _save(self, **fields: Any) -> None:
        await self._node.epoch.value(AcmeSave(self._job, self._attempt, **fields))

    def _stored(self) -> AcmeState:
        return AcmeState.read(self._machine.settings)

    def _opened(self, name: str, sealed: str) -> bytes | None:
        """Returns None if there is no such secret, or if a restore without a key export has lost it."""
        try:
            return self._node.vault.open(name, bytes.fromhex(sealed)) if sealed else None
        except SealBroken:
            return None
