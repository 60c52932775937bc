"""The same requests to OpenSSH's sftp-server and to this one: every answer, and what they leave, alike or wanted."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.openssh.cases import PATHS, REQUESTS, SEQUENCES
from tests.support.openssh.comparing import compare, run
from tests.support.openssh.intended_differences import difference
from tests.support.openssh.requests import READ, flags_text
from tests.support.openssh.server_pair import Pair

pytestmark = pytest.mark.slow  # OpenSSH's server runs in a chroot, which needs root

READ_ONLY = {"opendir", "statvfs", f"open {flags_text(0)}", f"open {flags_text(READ)}"}
"""These requests need no new homes after they have succeeded."""


@pytest.mark.parametrize("request_name", REQUESTS)
def test_each_request_behaves_as_in_openssh_for_every_kind_of_path(request_name: str, tmp_path: Path) -> None:
    async def work(pair: Pair) -> list[str]:
        found = []
        await pair.renew()
        for path in PATHS:
            ask = REQUESTS[request_name](path)
            theirs, ours = await pair.answers(ask)
            line = difference(ask, theirs, ours)
            if not line and theirs.code == ours.code == 0 or theirs.kind == ours.kind == "handle":
                line = "; ".join(await pair.changes())
            if line:
                found.append(f"{ask}: {line}")
            if request_name in READ_ONLY:
                continue
            if theirs.code in (0, -1) and theirs.kind not in ("attrs", "names") or ours.code == 0:
                await pair.renew()
        return found

    assert not (found := run(tmp_path, work)), "\n".join(found)


def test_request_sequences_behave_as_in_openssh(tmp_path: Path) -> None:
    async def work(pair: Pair) -> list[str]:
        found = []
        for name, asks in SEQUENCES.items():
            await pair.renew()
            found += [f"{name}: {line}" for line in await compare(pair, asks)]
        return found

    assert not (found := run(tmp_path, work)), "\n".join(found)
