"""The section `mail` of export and apply."""

from __future__ import annotations

import pytest

from raftmft.core.mail.server import stored_server
from raftmft.features.mail import model
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

SERVER = {"server": "smtp.example.org", "from": "files@example.org", "user": "files", "password": "sesame"}


def secrets(cluster):
    return model.secrets_of(stored_server(cluster.machine.settings), cluster.vault)


async def test_an_export_applies_to_its_own_cluster_and_with_its_secrets_to_another(tmp_path):
    first = Cluster(tmp_path / "1")
    second = Cluster(tmp_path / "2")
    await first.do("PATCH", "/mail", **SERVER)
    file = await first.export()
    assert "sesame" not in file and (await first.apply_file(file, prune=True))["changes"] == []
    assert "provide the file secrets/mail/password" in await first.refusal(file.replace("smtp.", "other."))
    assert "password again" in await first.refusal("mail: {server: other, from: files@example.org, user: files}")

    assert "lacks its secrets" in (await second.apply_file(file))["warnings"][0]
    assert (await second.do("GET", "/mail"))["lacks_secrets"] and not (await second.apply_file(file))["changes"]
    second.provide("secrets/mail/password", "sesame")
    assert (await second.apply_file(file))["changes"] == ["change mail server smtp.example.org: new secrets"]
    assert secrets(second) == secrets(first) == {"password": "sesame"} and await second.export() == file

    await second.apply_file("mail: {server: relay, from: files@example.org, tls: no}")
    assert secrets(second) == {} and not (await second.apply_file(await second.export()))["changes"]
    assert (await second.apply_file("mail:", prune=True))["changes"] == ["remove mail server relay"]
