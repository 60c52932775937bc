"""Pushes, to a real SFTP server."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from raftmft.node.actions.base import Failed
from raftmft.node.actions.kinds import KINDS
from tests.actions.world import NAMES, checked, do, job

HOST, SECOND, USER = map(asyncssh.generate_private_key, ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-ed25519"))
LOGIN = {"user": "u", "host_key": "h " + HOST.export_public_key().decode(), "key": USER.export_private_key().decode()}


@pytest.fixture
def partner(listen: Any, tmp_path: Path) -> dict[str, str]:
    class Server(asyncssh.SSHServer):
        def password_auth_supported(self) -> bool:
            return True

        def validate_password(self, username: str, password: str) -> bool:
            (tmp_path / password).touch()
            return True

    return LOGIN | {"server": listen(lambda _: asyncssh.listen(
        "127.0.0.1", 0, server_factory=Server, server_host_keys=[HOST, SECOND], gss_host=None,
        authorized_client_keys=asyncssh.import_authorized_keys(USER.export_public_key().decode()),
        sftp_factory=lambda channel: asyncssh.SFTPServer(channel, chroot=bytes(tmp_path))))}


@pytest.mark.slow
async def test_a_file_appears_whole_however_often_it_is_tried(partner: dict[str, str], tmp_path: Path) -> None:
    async def torn() -> AsyncGenerator[bytes, None]:
        yield data
        raise Failed("a chunk is away")

    work = job(name := b"".join(NAMES), data := os.urandom(5 << 20))
    with pytest.raises(Failed, match="a chunk is away"):
        await do("push", replace(work, content=torn), **partner, to="in/{{user}}/")
    assert [file.suffix for file in (tmp_path / "in/acme").iterdir()] == [".part"]
    for _ in range(2):
        await do("push", work, **partner, to="in/{{user}}/")
        [file] = (tmp_path / "in/acme").iterdir()
        assert os.fsencode(file.name) == name.replace(b"\\", b"_") and file.read_bytes() == data


@pytest.mark.slow
async def test_another_file_is_replaced_only_if_asked(partner: dict[str, str], tmp_path: Path) -> None:
    (file := tmp_path / "a.csv").write_text("CONTENT")
    with pytest.raises(Failed, match="other content.*overwrite=yes"):
        await do("push", job(), **partner)
    await do("push", job(data=b""), **partner, overwrite="yes")
    assert file.read_text() == ""


async def test_only_the_pinned_server_hears_the_password(partner: dict[str, str], tmp_path: Path) -> None:
    partner |= {"key": "", "password": "heard"}
    with pytest.raises(Failed, match="not the pinned one") as failure:
        await do("push", job(), **partner | {"host_key": USER.export_public_key().decode()})
    assert HOST.get_fingerprint() in str(failure.value) and not os.listdir(tmp_path)
    await do("push", job(), **partner | {"host_key": SECOND.get_fingerprint()})
    assert sorted(os.listdir(tmp_path)) == ["a.csv", "heard"]


def test_no_fact_leads_out_of_the_directory() -> None:
    def told(to: str, **facts: str) -> str:
        return KINDS["push"].describe(checked("push", **LOGIN, server="h", to=to), {**job().facts, **facts}).split()[3]

    assert told("{{path}}") == "acme/a.csv" and told("/in/{{detail}}/", detail="../x") == "/in/.._x/a.csv"
    assert told("{{stem}}/", stem="~root") == "./~root/a.csv"
    with pytest.raises(Failed, match="only dots"):
        told("in/{{stem}}/", stem="..")
