"""Declares certificates by ACME."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmft.core.acme.state import AcmeState
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.acme import document
from raftmft.features.acme.api import AcmeApi
from raftmft.features.acme.health import headline, health_of, warnings_of
from raftmft.features.acme.model import AcmeInFile
from raftmft.features.acme.service import AcmeService
from raftmft.features.base import Feature, Node
from raftmft.node.api.attention import CLIENTS_FAIL, OTHER, AttentionEntry
from raftmft.node.api.expiries import Expiry, ExpirySearch, certificates_of
from raftmft.node.api.finding import Finding, judged
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import Impact, some_of
from raftmft.node.config.saved_state import Revocation, SavedState
from raftmft.node.config.sections import Section
from raftmft.node.runtime.tasks import Task

SHOW = "raftmft https acme show"
GAUGES = {
    "acme_failures": f"Consecutive failed orders of a certificate; see {SHOW}",
    "acme_certificate_end_timestamp_seconds": "When the ACME certificate expires, or 0 if there is none",
}


class AcmeFeature(Feature):
    """node/listener/https_certificate.py serves the certificate that this feature stores."""

    sections = {
        document.SECTION: Section(
            AcmeInFile,
            "the certificate for HTTPS and FTPS from an ACME server",
            document.export_settings,
            needs_admin=True,
            is_named=False,
        )
    }
    panel = "acme"
    gauges = GAUGES
    plan = staticmethod(document.plan_all)
    omitted_secrets = staticmethod(document.omitted_secrets)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._service = AcmeService(node)
        node.https_services.handlers.append(self._service)

    def tasks(self) -> list[Task]:
        return self._service.tasks()

    async def find_expiries(self, search: ExpirySearch) -> None:
        if (acme := self._service.state()).spec:
            search.add(certificates_of("acme", "", acme.spec.get("ca", ""), "raftmft https acme enable"))
        if acme.certificate is not None:
            search.add(
                [
                    Expiry(
                        "certificate",
                        "acme",
                        "",
                        "certificate for HTTPS and FTPS",
                        acme.certificate.end_ms,
                        "It is renewed automatically; check that orders succeed.",
                        SHOW,
                        is_quiet=True,
                    )
                ]
            )

    def operations(self) -> list[ApiOperation]:
        return AcmeApi(self._node, self._service).operations()

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        acme = self._service.state()
        if problem := health_of(acme, self._machine.settings.is_paused, now_ms).problem:
            rank = CLIENTS_FAIL if _has_expired(acme, now_ms) else OTHER
            yield AttentionEntry("acme", 1, f"{headline(acme, now_ms)}: {problem}.", SHOW, rank=rank)

    def findings(self, now_ms: int) -> list[Finding]:
        if not (acme := self._service.state()).spec:
            return []
        health = health_of(acme, self._machine.settings.is_paused, now_ms)
        text = health.problem or "; ".join(warnings_of(acme))
        return [
            judged(
                "ACME certificate",
                text or health.state,
                f"see {SHOW}",
                warning=bool(text),
                problem=_has_expired(acme, now_ms),
            )
        ]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        acme = self._service.state()
        return {
            "acme_failures": acme.failure.number if acme.failure else 0,
            "acme_certificate_end_timestamp_seconds": acme.certificate.end_ms / 1000 if acme.certificate else 0,
        }

    @staticmethod
    def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
        had, has = (AcmeState.read(state.settings) for state in (old, new))
        if had.spec and (had.spec != has.spec or had.account_url not in ("", has.account_url)):
            yield Revocation("ACME", had.spec["names"][0], "changed or disabled", "review its settings and account")

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        if spec := AcmeState.read(machine.settings).spec:
            impact.lines.append(
                f"Renews the certificate for {some_of(spec['names'])} at {spec['directory']} when it is due."
            )


def _has_expired(acme: AcmeState, now_ms: int) -> bool:
    return acme.certificate is not None and acme.certificate.end_ms <= now_ms
