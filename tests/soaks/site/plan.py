"""Which events a run has, and in which order. Pure functions."""

from __future__ import annotations

import random
from collections.abc import Collection
from dataclasses import dataclass
from itertools import zip_longest

from tests.soaks.health.plan import CLUSTER_EVENTS
from tests.soaks.health.plan import EVENTS as HEALTH_EVENTS

OUTAGES = ("bank-outage", "retailer-outage", "scanner-outage", "mail-outage", "backup-outage")
REMEDY_EVENTS = (
    "rewritten-rule",
    "misdirected-rule",
    "disabled-rule",
    "repaired-batch",
    "collected-push",
    "refused-login",
    "refused-message",
    "lost-answer",
    "new-certificate",
)
COMPANY_EVENTS = (*OUTAGES, *REMEDY_EVENTS, "login-rush", "renamed-user", "revoked-user", "edited-rule", "cut-push")
HOST_EVENTS = (
    "killed-leader",
    "killed-follower",
    "killed-cluster",
    "killed-sender",
    "gateway-restart",
    "replaced-host",
)
EVENTS = COMPANY_EVENTS + HOST_EVENTS + HEALTH_EVENTS
CLOCK_EVENTS = ("clocks-ahead", "switched-off")
"""The cluster's recorded time stands still after these, so they come last."""
SOLITARY_EVENTS = (*CLUSTER_EVENTS, "killed-sender")
"""These need working partners, so they are not combined with another event."""
CYCLE = 5
"""This many consecutive seeds contain every event of the health soak."""


@dataclass(frozen=True, slots=True)
class Step:
    """A host event during a company event, or right after it if that does not last. Either may be empty."""

    company_event: str
    host_event: str
    is_at_night: bool
    """Whether the partners finish their day before the host event."""

    def __str__(self) -> str:
        return " and ".join(filter(None, (self.company_event, self.host_event))) + " at night" * self.is_at_night


def events_of(seed: int) -> list[str]:
    cycle, position = divmod(seed, CYCLE)
    deck = random.Random(f"cycle {cycle}").sample(HEALTH_EVENTS, len(HEALTH_EVENTS))
    return [*COMPANY_EVENTS, *HOST_EVENTS, *deck[position::CYCLE]]


def plan_steps(events: Collection[str], rng: random.Random) -> list[Step]:
    """Steps that contain each of the events once."""
    shuffled = rng.sample(sorted(events), len(events))
    steps = [Step("", event, event in CLUSTER_EVENTS) for event in shuffled if event in SOLITARY_EVENTS]
    of_company = [event for event in shuffled if event in COMPANY_EVENTS]
    of_hosts = [event for event in shuffled if event not in COMPANY_EVENTS + SOLITARY_EVENTS]
    steps += [
        Step(company_event, host_event, bool(host_event) and rng.random() < 0.2)
        for company_event, host_event in zip_longest(of_company, of_hosts, fillvalue="")
    ]
    return rng.sample(steps, len(steps))
