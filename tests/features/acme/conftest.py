"""One Pebble and one HTTPS port for each file."""

from __future__ import annotations

import pytest

from tests.support.https.acme_member import Member
from tests.support.https.pebble import Pebble
from tests.support.https.server import serving


@pytest.fixture(scope="module")
def port():
    with serving(None) as served:
        yield served


@pytest.fixture(scope="module")
def ca(tmp_path_factory, port):
    with Pebble(tmp_path_factory.mktemp("ca"), port.port, needs_eab=True) as pebble:
        yield pebble


@pytest.fixture
def member(tmp_path, ca, port):
    return Member(tmp_path, ca, port)
