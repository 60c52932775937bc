from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.accounts.slapd import Slapd


@pytest.fixture
def slapd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    with Slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server
