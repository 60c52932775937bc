"""Declares AS2."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from raftmft.core.as2.profiles import IDENTITY, PARTNER, TABLES
from raftmft.features.as2 import document, model, problems
from raftmft.features.as2.api import ProfilesApi
from raftmft.features.as2.archive import Archive
from raftmft.features.as2.impact import ProfilePreviews
from raftmft.features.as2.messages_api import MessagesApi
from raftmft.features.as2.receiving import Receiving
from raftmft.features.as2.revocations import revocations
from raftmft.features.as2.spool_space import SpoolSpace
from raftmft.features.as2.storing import Storing
from raftmft.features.base import Feature, Node
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.sections import Section
from raftmft.node.runtime.tasks import Task

GAUGES = {"as2_spool_bytes": "Disk space that this node has reserved for AS2 messages that are still arriving"}
COUNTERS = {"as2_refused": "AS2 messages and MDNs that this node has refused before they were verified"}


class As2Feature(Feature):
    """Identities, partners and their messages. The action `push` sends to a partner through a connection."""

    sections = {
        TABLES[kind]: Section(
            fields, f"AS2 {things}, by name", partial(document.export_profiles, kind), needs_admin=True
        )
        for kind, things, fields in (
            (IDENTITY, "identities", model.IdentityInFile),
            (PARTNER, "partners", model.PartnerInFile),
        )
    }
    exported_tables = tuple(TABLES.values())
    checks: ItemChecks[list[str]]
    plan = staticmethod(document.plan_all)
    omitted_secrets = staticmethod(document.omitted_secrets)
    dependents = staticmethod(problems.dependents)
    revocations = staticmethod(revocations)
    panel = "as2"
    status_keys = {"as2_evidence_bytes": int}
    gauges = GAUGES
    counters = COUNTERS

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.checks = problems.partner_checks(node.state, node.vault.open)
        self._storing = Storing(node)
        self.archive = Archive(node.state, node.epoch, node.contents)
        self._receiving = Receiving(node)
        self._spools = SpoolSpace(node.space.make_room, lambda: node.workers.live.values())
        node.https_services.handlers += [self._receiving, self._spools]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"as2_spool_bytes": self._spools.used_bytes(), "as2_refused": self._receiving.refused_count}

    def tasks(self) -> list[Task]:
        return [self.archive.task]

    def extend_status(self, status: dict[str, Any], now_ms: int) -> None:
        status["as2_evidence_bytes"] = self._machine.as2.messages.content_bytes()
        status["attention"] += [entry.document() for entry in problems.space_entries(status)]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        yield from problems.entries(self.checks.problems())

    async def find_expiries(self, search: ExpirySearch) -> None:
        await search.read(partial(problems.expiries, until_ms=search.until_ms))

    def operations(self) -> list[ApiOperation]:
        return [
            *(
                one
                for kind in TABLES
                for one in ProfilesApi(kind, self._machine, self._node.epoch, self._node.vault).operations()
            ),
            *ProfilePreviews(self._node.state, self._node.epoch).operations(),
            *MessagesApi(self._node, self.archive).operations(),
        ]
