"""Passwords and names with accents, signs and emoji work by every method, however a client sends them."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import paramiko
import pytest

from tests.support import tiers
from tests.support.cluster.harness import Cluster

APART = "cafe\u0301"
PASSWORDS = {"gehµeim": "gehµeim", "qm²x": "qm²x", "😀 ok": "😀 ok", "café 1": f"{APART} 1", f"{APART} 2": "café 2"}
"""As it was set -> as the client sends it."""
METHODS = ("password", "keyboard-interactive")


def openssh(cluster: Cluster, node: str, user: str, password: str, method: str, folder: Path) -> int:
    """The exit code of OpenSSH's sftp."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    askpass = folder / "askpass"
    askpass.write_text('#!/bin/sh\nprintf "%s\\n" "$TEST_PASSWORD"\n')
    askpass.chmod(0o700)
    return subprocess.run(
        [
            "sftp",
            "-q",
            "-P",
            port,
            "-F",
            "/dev/null",
            "-o",
            f"PreferredAuthentications={method}",
            "-o",
            "NumberOfPasswordPrompts=1",
            "-o",
            f"UserKnownHostsFile={cluster.about['known_hosts']}",
            f"{user}@{host}",
        ],
        input=b"pwd\n",
        capture_output=True,
        timeout=60,
        start_new_session=True,
        env={
            **os.environ,
            "SSH_ASKPASS": str(askpass),
            "SSH_ASKPASS_REQUIRE": "force",
            "TEST_PASSWORD": password,
            "DISPLAY": ":none",
        },
    ).returncode


def by_paramiko(cluster: Cluster, node: str, user: str, password: str, method: str) -> None:
    """Logs in and asks for something."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    with paramiko.Transport((host, int(port))) as transport:
        transport.start_client(timeout=60)
        if method == "password":
            transport.auth_password(user, password, fallback=False)
        else:
            transport.auth_interactive(user, lambda title, told, prompts: [password for _ in prompts])
        client = paramiko.SFTPClient.from_transport(transport)
        assert client is not None and client.stat("/").st_mode


def test_unicode_passwords_work_by_each_method_and_client(shared_cluster: Cluster, tmp_path: Path) -> None:
    for number, (as_set, as_sent) in enumerate(PASSWORDS.items()):
        user = f"odd{number}"
        shared_cluster.run("user", "add", user, "--password-stdin", input=f"{as_set}\n".encode())
        pairs = [METHODS, METHODS[::-1]]
        for of_openssh, of_paramiko in tiers.scaled([pairs[number % 2]], pairs):
            assert openssh(shared_cluster, "n2", user, as_sent, of_openssh, tmp_path) == 0, (as_set, of_openssh)
            by_paramiko(shared_cluster, "n3", user, as_sent, of_paramiko)
    assert openssh(shared_cluster, "n1", "odd1", "qm2x", "password", tmp_path) == 255, "another password"


def test_a_name_with_accents_logs_in_composed_or_not(shared_cluster: Cluster, tmp_path: Path) -> None:
    shared_cluster.run("user", "add", APART, "--password-stdin", input=b"a good password\n")
    for name in (APART, "café"):
        for method in METHODS:
            assert openssh(shared_cluster, "n2", name, "a good password", method, tmp_path) == 0
        by_paramiko(shared_cluster, "n1", name, "a good password", "password")
        assert b"caf\xc3\xa9" in shared_cluster.run("user", "show", name).stdout


@pytest.mark.parametrize(("name", "said"), [("labor²", "'²' (U+00B2)"), ("hi😀", "'😀' (U+1F600)")])
def test_a_user_who_could_never_log_in_is_not_added(shared_cluster: Cluster, name: str, said: str) -> None:
    done = shared_cluster.run("user", "add", name, check=False)
    assert done.returncode == 1 and said in done.stderr.decode() and done.stderr.count(b"\n") == 1
    assert name not in shared_cluster.run("user", "list").stdout.decode()
