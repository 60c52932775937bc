"""Starts an order when one is due, runs it as a job, and gives the workers the challenges."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from raftmft.cluster.certificates import SealBroken
from raftmft.cluster.keyring import KeyMissing
from raftmft.core.acme.commands import (
    AcmeAccountSave,
    AcmeAssign,
    AcmeFailed,
    AcmeIssued,
    AcmeKeepAccount,
    AcmeRenew,
    AcmeSet,
)
from raftmft.core.acme.state import ACCOUNT_KEY, AcmeState
from raftmft.core.members.local_failures import LocalFailure
from raftmft.errors import RaftmftError
from raftmft.features.acme import needs
from raftmft.features.acme.poller import Reading, RenewalPoller
from raftmft.features.acme.progress import OrderProgress
from raftmft.features.base import Node
from raftmft.node.egress.errors import Failed
from raftmft.node.listener.https_certificate import acme_certificate
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.node.runtime.delegation import Delegated
from raftmft.node.runtime.jobs import ASK_LIMIT_S, Assignment, Attempt, JobKind, JobRunner, available_members
from raftmft.node.runtime.tasks import Task, every
from raftmft.wire.worker.control import GetAcmeChallenges
from raftmft.wire.worker.routing import handles

CHECK_DUE_S = 5.0
MAX_POLL_S = 300.0
MAX_INTERRUPTIONS = 5
_COMMANDS = (
    AcmeSet,
    AcmeRenew,
    AcmeAssign,
    AcmeIssued,
    AcmeFailed,
    AcmeAccountSave,
    AcmeKeepAccount,
)


class AcmeService:
    """This member's part in the orders."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._settings = node.state.machine.settings
        self.jobs = JobRunner(
            JobKind(
                "acme",
                "order",
                _COMMANDS,
                self._assignments,
                OrderProgress,
                self._begin,
                lambda one: AcmeAssign(one.job, one.attempt + 1, self._choose_member()),
                lambda one, error: AcmeFailed(one.job, one.attempt, error),
                MAX_INTERRUPTIONS,
            ),
            node,
        )
        self._sources = MemberRequest(node.me, node.links, "acme.source", contained(self._source))
        self._readings = Delegated(node.failover, node, "acme.poll", self._read_renewal_info)
        self._poller = RenewalPoller(node, self._ask_for_renewal_info)
        node.failover.checks[needs.KIND] = self._check

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [
            *self.jobs.tasks(),
            Task("acme-renewal", self.start_if_due, every(CHECK_DUE_S), leader_only=True),
            Task("acme-renewal-info", self._poller.poll_if_due, every(CHECK_DUE_S), leader_only=True),
        ]

    def state(self) -> AcmeState:
        """Returns the state for reports, in which a certificate whose key was lost counts as missing."""
        acme = AcmeState.read(self._settings)
        if acme.certificate and self._has_lost_key():
            acme.certificate = None
        return acme

    async def start_if_due(self) -> None:
        """Any member may call this, because the state machine admits only one job. Raises RaftmftError."""
        acme = AcmeState.read(self._settings)
        if not acme.spec or acme.job or self._settings.is_paused:
            return
        now_ms = self._node.driver.cluster_time_ms()
        if acme.renew_ms and not acme.limit(now_ms) and self._has_lost_key():
            await self._node.epoch.execute(AcmeRenew())
            acme = AcmeState.read(self._settings)
        if acme.spec and acme.next_order_ms(now_ms) <= now_ms:
            await self._node.epoch.execute(AcmeAssign(acme.last_job + 1, 1, self._choose_member()))

    async def members_with_own_certificate(self) -> list[str]:
        """Returns the names of the live members whose setting https_certificate takes precedence."""
        view = self._node.view
        names = {member.id: member.name for member in view.members() if view.is_here(member.id)}
        sources = await self._sources.ask_all(names, {}, ASK_LIMIT_S)
        return sorted(name for member, name in names.items() if sources[member] == {"source": "site"})

    @handles
    async def _challenges(self, _: object, __: GetAcmeChallenges) -> dict[str, bytes]:
        with suppress(RaftmftError):  # without a quorum, the local state is still the best answer
            await self._node.epoch.barrier()
        acme = AcmeState.read(self._settings)
        return {} if acme.spec.get("dns_program") else {name: bytes.fromhex(text) for name, text in acme.challenges}

    async def _source(self, _: str, __: dict[str, Any]) -> dict[str, str]:
        certificate = self._node.ports.certificate
        return {"source": certificate.source if certificate else ""}

    async def _ask_for_renewal_info(self, digest: str) -> Reading:
        try:
            return Reading(**await self._readings.run(needs.CA, {"digest": digest}, MAX_POLL_S))
        except Failed as failure:
            return Reading(error=str(failure), is_temporary=True)

    async def _read_renewal_info(self, args: dict[str, Any]) -> dict[str, Any]:
        from raftmft.features.acme import egress, renewal_info

        acme = AcmeState.read(self._settings)
        if acme.certificate is None or acme.certificate.digest != args["digest"]:
            raise RaftmftError("the certificate has been replaced")
        return (await renewal_info.read(egress.Egress(self._node, acme.spec).send, acme.certificate))._asdict()

    async def _check(self, failure: LocalFailure) -> None:
        from raftmft.features.acme.egress import Egress

        while (acme := AcmeState.read(self._settings)).job and failure.service == needs.DNS_PROGRAM.name:
            await self.jobs.changed.wait()  # the cleanup would remove a record that the order needs
        if failure.service == needs.KEYS.name:
            with suppress(SealBroken):
                self._node.vault.open(ACCOUNT_KEY, bytes.fromhex(acme.sealed_account_key))
        elif acme.spec:
            await Egress(self._node, acme.spec).check(failure.service, failure.detail)

    def _has_lost_key(self) -> bool:
        try:
            with suppress(KeyMissing):  # only this member lacks it
                acme_certificate(self._settings, self._node.vault)
        except SealBroken:
            return True
        return False

    def _assignments(self) -> list[Assignment]:
        job = AcmeState.read(self._settings).job
        return [Assignment(*job)] if job else []

    def _begin(self, assignment: Assignment, progress: OrderProgress) -> Attempt | None:
        from raftmft.features.acme.attempt import OrderAttempt  # most nodes never need its libraries

        return OrderAttempt(self._node, assignment, progress) if assignment in self._assignments() else None

    def _choose_member(self) -> str:
        members = available_members(self._node.view, self._node.driver, omits_draining=False)
        members.sort(key=lambda member: member != self._node.me)
        for service in reversed(needs.ALL):
            members = self._node.failover.ranked(service, members)
        return members[0]
