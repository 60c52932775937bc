"""A real worker with a fake node for each module, and a client that has logged in."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.ftp.client import Client, connect
from tests.support.worker.fake_node import FakeNode


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FakeNode]:
    """Shared by a module's tests: each uses names of its own."""
    with FakeNode(tmp_path_factory.mktemp("node"), ftp=True) as fake:
        yield fake


@pytest.fixture
def ftp(node: FakeNode) -> Iterator[Client]:
    with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as client:
        yield client


@pytest.fixture
def set_ftp(node: FakeNode) -> Iterator[object]:
    """Changes the options for new connections until the test ends."""
    yield node.set_ftp
    node.set_ftp(
        plain_networks=[], allows_active=False, requires_session_reuse=False, ascii_allows_nul=False, client_cas=b""
    )
