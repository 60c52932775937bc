"""The scenarios of the soak, and their selection by name."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from tests.soaks.deploy import scenarios
from tests.soaks.deploy.commands import Unavailable
from tests.soaks.deploy.work import Work

PLATFORMS = ("package", "systemd", "compose", "kubernetes")
SECOND_DEPLOYMENT_ORDER = 50
"""Kubernetes has most scenarios, so those from this order on run at the same time, in a second deployment."""


@dataclass(frozen=True)
class Scenario:
    platform: str
    order: int
    function: Callable[[Any], None]
    prepare: Callable[[Work], object] | None

    @property
    def name(self) -> str:
        return f"{self.platform}.{self.function.__name__.replace('_', '-')}"

    @property
    def lane(self) -> str:
        """The scenarios of one lane run in order, and share a deployment."""
        is_second = self.platform == "kubernetes" and self.order >= SECOND_DEPLOYMENT_ORDER
        return f"{self.platform}-2" if is_second else self.platform


_registered: list[Scenario] = []


def scenario[F: Callable[[Any], None]](
    *platforms: str, order: int = 50, prepare: Callable[[Work], object] | None = None
) -> Callable[[F], F]:
    """Registers a function as the scenario PLATFORM.FUNCTION of each platform. Lower orders run first.

    The function runs inside the lab, and fails by raising. Under `compose` and `kubernetes` it gets its lane's
    shared Deployment, with three healthy members and running clients, and must leave it so. Otherwise it gets the Work.
    `prepare` runs beforehand outside the lab, where it can download.
    """

    def register(function: F) -> F:
        assert set(platforms) <= set(PLATFORMS), platforms
        _registered.extend(Scenario(platform, order, function, prepare) for platform in platforms)
        return function

    return register


def select(names: Sequence[str] = ()) -> list[Scenario]:
    """Returns the scenarios with these names or platforms, or all, in the order in which they run."""
    for module in pkgutil.iter_modules(scenarios.__path__):
        importlib.import_module(f"{scenarios.__name__}.{module.name}")
    ordered = sorted(_registered, key=lambda one: (PLATFORMS.index(one.platform), one.order))
    for name in names:
        if not any(name in (one.name, one.platform) for one in ordered):
            raise Unavailable(f"there is no scenario or platform '{name}'; --list shows them")
    return [one for one in ordered if not names or one.name in names or one.platform in names]
