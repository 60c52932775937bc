from __future__ import annotations

import pytest

from tests.support.node.gateways_world import GatewaysWorld


@pytest.fixture
def w(tmp_path):
    return GatewaysWorld(tmp_path)
