"""Connections from the command line to real sshd, vsftpd and MinIO servers: tests, and pushes by rules."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.partners.directories import Partner, on_vsftpd
from tests.support.partners.vsftpd import Vsftpd

pytestmark = pytest.mark.timings({"features.rules.delivery.LOOK_EVERY_S": 0.2})


@pytest.fixture(scope="module")
def node(module_clusters: Clusters) -> Cluster:
    cluster = module_clusters(1)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    return cluster


def as_json(node: Cluster, *words: str) -> Any:
    return json.loads(node.run(*words, "-o", "json").stdout)


def failure(node: Cluster, *words: str, input: bytes | None = None) -> str:
    done = node.run(*words, check=False, input=input)
    assert done.returncode == 1, done
    return (done.stdout + done.stderr).decode()


def upload_for_push(node: Cluster, name: str, file: Path) -> None:
    """Adds a rule that pushes through the connection of the same name, and uploads a file for it."""
    node.run("rule", "add", name, "--on", "upload", "--names", file.name, "--do", f"push connection={name}")
    node.settle()
    node.sftp("n1", f"put {file}\n")


def event_of(node: Cluster, rule: str) -> dict[str, Any]:
    (event,) = as_json(node, "event", "list", "--rule", rule)
    return event


def test_a_rule_pushes_through_a_connection(node: Cluster, each_partner: Partner, tmp_path: Path) -> None:
    name = each_partner.endpoint.kind
    node.run("connection", "add", name, *each_partner.arguments)
    (file := tmp_path / f"~{name}.bin").write_bytes(os.urandom(300_000))
    upload_for_push(node, name, file)
    wait_for("the push", lambda: event_of(node, name)["state"] == "done")
    assert each_partner.files() == {file.name: file.read_bytes()}

    shown = as_json(node, "connection", "show", name)
    assert shown["used_by"] == [{"kind": "rule", "name": name}]
    assert (shown["last_use"]["purpose"], shown["last_use"]["error"]) == (f"rule {name}", "")
    assert f"is used by rule {name}" in failure(node, "connection", "remove", name)

    (transfer,) = as_json(node, "transfer", "list", "--name", file.name)["transfers"]
    for words in (
        ("rule", "test", name, "--event", str(event_of(node, name)["id"])),
        ("transfer", "show", str(transfer["id"])),
    ):
        assert f"{each_partner.address} (connection {name})" in node.run(*words).stdout.decode(), words


def test_an_edited_connection_applies_to_the_next_attempt(node: Cluster, vsftpd: Vsftpd, tmp_path: Path) -> None:
    first = on_vsftpd(vsftpd)
    second = on_vsftpd(vsftpd)
    node.run(
        "connection",
        "add",
        "edited",
        first.arguments[0],
        "--password-file",
        "-",
        input=f"{vsftpd.password}\r\n".encode(),
    )
    (file := tmp_path / "edited.bin").write_bytes(b"content")
    upload_for_push(node, "edited", file)
    assert wait_for("a failure", lambda: event_of(node, "edited")["error"]).startswith("connection edited: ")

    report = failure(node, "connection", "test", "edited")
    assert re.search(r"handshake +passed.*\nverify +failed.*\nlogin +skipped", report), report
    assert f"--fingerprint {vsftpd.fingerprint}" in report
    authority = tmp_path / "ca.der"
    authority.write_bytes(x509.load_pem_x509_certificate(vsftpd.ca_file.read_bytes()).public_bytes(Encoding.DER))
    change = ("connection", "set", "edited", "--url", second.arguments[0], "--ca-file", str(authority))
    assert "give the password again" in failure(node, *change)
    node.run(*change, "--password-file", str(vsftpd.password_file))
    wait_for("the push", lambda: event_of(node, "edited")["state"] == "done")
    assert (first.files(), second.files()) == ({}, {"edited.bin": b"content"})

    for path in Path(node.node("n1")["data_dir"]).rglob("*"):
        with suppress(FileNotFoundError):  # the node is running, and replaces some files
            assert not path.is_file() or vsftpd.password.encode() not in path.read_bytes(), path


def test_an_unknown_host_key_is_shown_and_must_be_confirmed(node: Cluster, sftp_partner: Partner) -> None:
    url, *_, key_file = sftp_partner.arguments
    add = ("connection", "add", "unknown", url, "--key-file", key_file)
    (fingerprint,) = re.findall(r"repeat the command with --host-key (SHA256:\S+)", failure(node, *add))
    assert "unknown" not in [one["name"] for one in as_json(node, "connection", "list")]

    node.run(*add, "--host-key", fingerprint)
    assert "The connection works from n1." in node.run("connection", "test", "unknown").stdout.decode()
    node.run("connection", "remove", "unknown")
