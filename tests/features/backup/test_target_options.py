"""The options of a backup location that the API accepts depend on the feature level."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from raftmft.core.levels import PULL_JOBS, RELEASE_0_4
from raftmft.features.backup.api import BackupTargetsApi
from raftmft.node.runtime.errors import BadRequest


def test_server_side_encryption_needs_level_13() -> None:
    machine: Any = SimpleNamespace(settings=SimpleNamespace(level=PULL_JOBS))
    api = BackupTargetsApi(machine, Mock(), Mock(), "n1")
    body = {
        "location": "s3://bucket",
        "options": {"sse": "AES256"},
        "credentials": {"access_key": "a", "secret_key": "b"},
    }
    with pytest.raises(BadRequest, match="needs feature level 13"):
        api._location(body)
    machine.settings.level = RELEASE_0_4
    assert api._location(body).bucket().sse == "AES256"
