"""Makes file descriptors scarce for the code that respects the reserve."""

import resource

import pytest

from raftmft.store import descriptors


def leave_only_the_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    """From now on, every new descriptor is one of those that are kept for the store."""
    monkeypatch.setattr(descriptors, "KEPT", 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[0])
