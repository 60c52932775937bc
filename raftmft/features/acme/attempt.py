"""One member's attempt to get a certificate.

The attempt can end after any step, and the next one continues from the status that the CA reports. For that, the
account key is committed before it is registered, the order and its key before anything is validated, and the challenges
before the CA is asked to check them. If a member dies before it has committed an order, that order merely expires.
"""

from __future__ import annotations

import logging
import time
from datetime import UTC, datetime
from typing import Any

import trio

from raftmft.cluster.keyring import KeyMissing
from raftmft.core.acme.commands import AcmeAccountSave, AcmeAssign, AcmeFailed, AcmeIssued
from raftmft.core.acme.state import CERTIFICATE_KEY, REFUSED
from raftmft.core.command import Command
from raftmft.features.acme import certificates, needs
from raftmft.features.acme.account import AcmeAccount
from raftmft.features.acme.client import (
    CHECK_DIRECTORY,
    AcmeClient,
    AcmeError,
    Authorization,
    Challenge,
    Directory,
    Order,
    Problem,
    base64url,
    location_of,
    parsed,
    read_directory,
)
from raftmft.features.acme.egress import Egress, LocalError
from raftmft.features.acme.job_state import JobState
from raftmft.features.acme.progress import OrderProgress
from raftmft.features.base import Node
from raftmft.node.egress import http
from raftmft.node.runtime.jobs import Assignment
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

MAX_ATTEMPTS = 16
"""Ends a job that keeps moving because its members fail only now and then."""
_TLS_ADVICE = "check that port 443 of every address of the name reaches the HTTPS port, and that no proxy ends TLS"
_DNS_ADVICE = "check that the program publishes the TXT record, or raise --dns-wait"


class OrderAttempt:
    """Implements node/runtime/jobs.py's Attempt."""

    def __init__(self, node: Node, assignment: Assignment, progress: OrderProgress) -> None:
        self._node = node
        self._progress = progress
        self._state = JobState(node, assignment)
        self._job = assignment.job
        self._attempt = assignment.attempt
        self._spec = self._state.read().spec
        self._egress = Egress(node, self._spec)
        self._result: Command | None = None

    async def perform(self) -> None:
        """Raises RaftmftError."""
        if not (self._spec["dns_program"] or self._node.settings.https_port or self._node.ports.urls()):
            raise AcmeError(
                "no member has an HTTPS port on which the CA could validate the names",
                "set https_port in raftmft.toml, or give --dns-program",
            )
        self._progress.step = "contacting the CA"
        account = AcmeAccount(self._state, self._egress.send, await self._read_directory())
        client = await account.log_in()
        self._egress.working.add(needs.KEYS)
        try:
            self._result = await self._use(account, client)
        except AcmeError as error:
            await account.recover(client, error)
            self._result = await self._use(account, client)

    async def _use(self, account: AcmeAccount, client: AcmeClient) -> Command:
        acme = self._state.read()
        if acme.needs_other_contact and self._state.now_ms() < acme.renew_ms:
            await account.send_contact(client)
            return AcmeAccountSave(
                self._job, self._attempt, bytes.fromhex(acme.sealed_account_key), acme.account_url, ends_job=True
            )
        await account.update_contact(client)
        url, order, key = await self._continue_order(client) or await self._begin_order(client)
        if order.status in ("pending", "invalid"):
            await self._validate(client, order)
            order = await client.get(Order, url, wait_while={"pending"})
        self._progress.step = "waiting for the certificate"
        if order.status == "ready":
            request = certificates.signing_request(key, self._spec["names"])
            answer = await client.post(order.finalize, {"csr": base64url(request)}, "to issue the certificate")
            client.delay_poll(url, answer)
        order = await client.get(Order, url, wait_while={"pending", "ready", "processing"})  # a replica may lag
        if order.status != "valid" or not order.certificate:
            raise (order.error or Problem()).error(
                f"the order is {clipped(order.status, 20)}", "see the CA's log", kind=REFUSED
            )
        answer = await client.post(order.certificate, None, "to send the certificate")
        chain, certificate = await trio.to_thread.run_sync(
            certificates.checked, answer.body, key, self._spec["names"], datetime.now(UTC)
        )
        await trio.sleep(max(0, certificate.begin_s - time.time()))  # the CA's clock may be a little ahead
        log.info("the CA has issued a certificate for %s", ", ".join(self._spec["names"]))
        return AcmeIssued(
            self._job, self._attempt, chain, int(certificate.begin_s * 1000), int(certificate.end_s * 1000)
        )

    async def conclude(self, error: Exception | None) -> Command:
        """Moves the job or ends it. Only the end removes the DNS records, because the next attempt may need them."""
        failover = self._node.failover
        if isinstance(error, KeyMissing):
            self._egress.working.discard(needs.KEYS)
            error = LocalError(needs.KEYS, str(error), "see raftmft status")
        for service in self._egress.working:
            await failover.succeeded(service)
        if isinstance(error, LocalError):
            member = await failover.failed(error.service, error.line, self._job)
            if member and self._attempt < MAX_ATTEMPTS:
                log.warning("another member continues the order of a certificate: %s", error)
                return AcmeAssign(self._job, self._attempt + 1, member)
        for name, digest in self._state.read().challenges if self._spec["dns_program"] else ():
            try:
                await self._egress.run_program("cleanup", name, digest)
            except AcmeError as failure:
                log.warning("the TXT record _acme-challenge.%s was not removed: %s", name, failure)
        if error is None and self._result is not None:
            return self._result
        log.warning("the order of a certificate has failed: %s", error)
        known = error if isinstance(error, AcmeError) else AcmeError(str(error), "see raftmft status")
        return AcmeFailed(
            self._job, self._attempt, str(known), known.advice, known.kind, int(known.retry_after_s * 1000)
        )

    async def _read_directory(self) -> Directory:
        spec = self._spec
        directory = await read_directory(self._egress.send, self._spec["directory"])
        if directory.meta.termsOfService and not spec["agree_terms"]:
            raise AcmeError(
                f"the CA requires that you agree to {clipped(directory.meta.termsOfService)}",
                "read these terms, and enable ACME again with --agree-terms",
            )
        offered = sorted(directory.meta.profiles or ())
        if "profile" in spec and spec["profile"] not in offered:
            raise AcmeError(
                f"the CA does not offer the profile '{clipped(spec['profile'], 64)}'",
                f"give --profile {clipped(' or '.join([*offered, 'none']))}",
            )
        return directory

    async def _continue_order(self, client: AcmeClient) -> tuple[str, Order, bytes] | None:
        stored = self._state.read().order
        if stored is None or (key := self._state.open(CERTIFICATE_KEY, stored.sealed_key)) is None:
            return None
        try:
            order = await client.get(Order, stored.url)
        except AcmeError as error:
            if error.status in (400, 401, 403, 404) and error.problem != "badNonce":  # the CA has forgotten it
                return None
            raise
        # Unless this job has asked for the validation, an earlier one has failed, and its cause may be fixed by now.
        return None if order.status == "invalid" and not self._state.read().challenges else (stored.url, order, key)

    async def _begin_order(self, client: AcmeClient) -> tuple[str, Order, bytes]:
        key = await trio.to_thread.run_sync(certificates.new_key, self._spec["key_type"])
        sealed_key = await self._node.vault.seal(CERTIFICATE_KEY, key)
        answer = await self._request_order(client)
        url = location_of(answer)
        order = parsed(Order, answer)
        await self._state.save(order_url=url, sealed_key=sealed_key)
        return url, order, key

    async def _request_order(self, client: AcmeClient) -> http.Answer:
        """Names the certificate that the order replaces, which exempts a timely renewal from the CA's rate limits."""
        spec = self._spec
        old = self._state.read().certificate
        fields: dict[str, Any] = {"identifiers": [{"type": "dns", "value": name} for name in spec["names"]]}
        if "profile" in spec:
            fields["profile"] = spec["profile"]
        if (
            old
            and client.directory.renewalInfo
            and old.directory == spec["directory"]
            and set(old.names) & set(spec["names"])
            and (replaced := certificates.renewal_id(old.chain))
        ):
            try:
                return await client.post(client.directory.newOrder, fields | {"replaces": replaced}, "the order")
            except AcmeError as error:
                # It is already replaced, unknown, or that of another account. CAs use many errors for these cases.
                if not error.allows_fallback:
                    raise
                log.info("ordering without naming the previous certificate, because %s", error)
        return await client.post(client.directory.newOrder, fields, "the order")

    async def _validate(self, client: AcmeClient, order: Order) -> None:
        is_by_dns = bool(self._spec["dns_program"])
        pending: dict[str, tuple[str, Challenge]] = {}
        for url in order.authorizations[: len(self._spec["names"])]:
            authorization = await client.get(Authorization, url)
            if authorization.status == "pending":
                pending[url] = self._choose(authorization, "dns-01" if is_by_dns else "tls-alpn-01")
            else:
                self._require_valid(authorization)
        if not pending or order.status != "pending":
            return
        digests = tuple((name, client.digest_of(challenge).hex()) for name, challenge in pending.values())
        await self._state.save(challenges=digests)
        if is_by_dns:
            self._progress.step = "setting the DNS records"
            for name, digest in digests:
                await self._egress.run_program("present", name, digest)
            self._progress.step = f"waiting {self._spec['dns_wait_s']} s for the name servers"
            await trio.sleep(self._spec["dns_wait_s"])
        for url, (name, challenge) in pending.items():
            self._progress.step = f"the CA is validating {name}"
            if challenge.status == "pending":
                client.delay_poll(url, await client.post(challenge.url, {}, f"to validate {name}"))
            self._require_valid(await client.get(Authorization, url, wait_while={"pending"}))

    def _choose(self, authorization: Authorization, kind: str) -> tuple[str, Challenge]:
        name = authorization.identifier.value.lower().removeprefix("*.")
        if {name, f"*.{name}"}.isdisjoint(self._spec["names"]):  # it would become an argument of the program
            raise AcmeError(f"the CA asks for a proof for {clipped(name, 64)}, which was not ordered", CHECK_DIRECTORY)
        for challenge in authorization.challenges:
            if challenge.type == kind:
                return name, challenge
        raise AcmeError(
            f"the CA does not offer the challenge {kind} for {name}",
            "give --dns-program" + " none" * (kind == "dns-01"),
        )

    def _require_valid(self, authorization: Authorization) -> None:
        if authorization.status != "valid":
            problem = authorization.error or Problem(detail=f"its authorization is {authorization.status}")
            raise problem.error(
                f"the CA could not validate {clipped(authorization.identifier.value, 64)}",
                _DNS_ADVICE if self._spec["dns_program"] else _TLS_ADVICE,
                kind=REFUSED,
            )
