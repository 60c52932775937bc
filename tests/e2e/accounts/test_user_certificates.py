"""Limits of keys, and user certificates, with OpenSSH's programs: each verdict beside that of OpenSSH's own sshd."""

from __future__ import annotations

import json
import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftmft.cli.server.dev import free_ports
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.templates import ForkedCluster

pytestmark = pytest.mark.timings({"node.auth.logins.REFUSALS_DELAY_S": 0.1})

ME = pwd.getpwuid(os.getuid()).pw_name
"""sshd lets in whom the host knows; the cluster's user has the same name."""
SSHD = str(shutil.which("sshd", path="/usr/sbin:/usr/bin"))


def make_key(file: Path, *options: str) -> Path:
    """A new key pair."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", file.name, *options, "-f", file], check=True)
    return file


def public(key: Path) -> Path:
    return key.with_suffix(".pub")


class Sshd:
    """OpenSSH's server, which trusts one authority and the lines in `authorized`."""

    def __init__(self, folder: Path, authorities: bytes) -> None:
        folder.mkdir()
        host = make_key(folder / "host")
        (self.port,) = free_ports(1)
        self.authorized = folder / "authorized"
        self.known_hosts = folder / "known_hosts"
        self.authorized.touch()
        (folder / "authorities").write_bytes(authorities)
        self.known_hosts.write_text(f"[127.0.0.1]:{self.port} {public(host).read_text()}")
        (folder / "config").write_text(f"""
ListenAddress 127.0.0.1:{self.port}
HostKey {host}
TrustedUserCAKeys {folder}/authorities
AuthorizedKeysFile {self.authorized}
PermitRootLogin yes
PasswordAuthentication no
StrictModes no
UsePAM no
PidFile none
Subsystem sftp internal-sftp
""")
        if os.getuid() == 0:
            Path("/run/sshd").mkdir(exist_ok=True)
        with open(folder / "log", "wb") as log:
            self.process = subprocess.Popen([SSHD, "-D", "-e", "-f", folder / "config"], stderr=log)
        wait_for("sshd", lambda: b"Server listening" in (folder / "log").read_bytes())

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


class Bank:
    """A cluster and an sshd with the same authorities, and keys that neither knows."""

    def __init__(self, cluster: ForkedCluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self.authority = make_key(folder / "staff")
        self.rsa = make_key(folder / "rsa", "-t", "rsa", "-b", "2048")
        self.stranger = make_key(folder / "stranger")
        self.key = make_key(folder / "laptop")
        cluster.run("user", "add", ME)
        for authority in (self.authority, self.rsa):
            cluster.run("user-ca", "add", str(public(authority)))
        self.sshd = Sshd(folder / "sshd", public(self.authority).read_bytes() + public(self.rsa).read_bytes())
        self.logins = 0

    def certify(self, *options: str, authority: Path | None = None, key: Path | None = None) -> Path:
        """A certificate, as its file."""
        key = key or self.key
        subprocess.run(
            ["ssh-keygen", "-q", "-s", authority or self.authority, "-I", "laptop", *options, public(key)],
            check=True,
            capture_output=True,
        )
        return key.with_name(f"{key.name}-cert.pub")

    def verdicts(self, *options: str, key: Path | None = None) -> tuple[bool, bool]:
        """Whether the cluster and sshd let in; the nodes take turns."""
        node = self.cluster.names[self.logins % len(self.cluster.names)]
        self.logins += 1
        command = self.cluster.sftp_command(node, *options, user=ME, key=str(key or self.key))
        there = [str(self.sshd.port) if word == command[command.index("-P") + 1] else word for word in command]
        there = [f"UserKnownHostsFile={self.sshd.known_hosts}" if "KnownHosts" in word else word for word in there]
        ours, theirs = (
            subprocess.run(each, input=b"pwd\n", capture_output=True, timeout=60) for each in (command, there)
        )
        for done in (ours, theirs):
            assert done.returncode == 0 or b"denied" in done.stderr or b"closed" in done.stderr, done.stderr
        return ours.returncode == 0, theirs.returncode == 0

    def refusals(self) -> list[str]:
        """Reasons in the audit log, oldest first."""
        return [record["outcome"] for record in self.cluster.audit("--kind", "login_refused", "--user", ME)]


@pytest.fixture(scope="module")
def bank(module_clusters: Clusters, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bank]:
    bank = Bank(module_clusters(3), tmp_path_factory.mktemp("bank"))
    yield bank
    bank.sshd.stop()


CERTIFICATES: dict[str, tuple[list[str], str]] = {
    "valid": (["-n", f"other,{ME}", "-V", "-1h:+1h", "-z", "7"], ""),
    "for ever": (["-n", ME], ""),
    "expired": (["-n", ME, "-V", "-2h:-1h"], "an expired certificate"),
    "not yet valid": (["-n", ME, "-V", "+1h:+2h"], "a certificate that is not valid yet"),
    "of another principal": (["-n", "other"], "a certificate for other principals"),
    "of no principal": ([], "a certificate without principals"),
    "from here": (["-n", ME, "-O", "source-address=192.0.2.0/24,127.0.0.0/8"], ""),
    "from elsewhere": (["-n", ME, "-O", "source-address=192.0.2.0/24"], "a certificate for other addresses"),
    "for SFTP alone": (["-n", ME, "-O", "force-command=internal-sftp"], ""),
    "for another program": (
        ["-n", ME, "-O", "force-command=/bin/false"],
        "a certificate with the option force-command",
    ),
    "with an unknown option": (
        ["-n", ME, "-O", "critical:x@example.com=1"],
        "a certificate with the option x@example.com",
    ),
}
IN_SUITE = ("valid", "for ever", "expired", "from here", "from elsewhere", "for SFTP alone", "with an unknown option")
"""tests/core/identity/test_user_cas.py has the verdicts of the others."""


@pytest.mark.parametrize("name", tiers.scaled(IN_SUITE, CERTIFICATES))
def test_a_certificate_is_accepted_or_refused_as_by_sshd(bank: Bank, name: str) -> None:
    options, reason = CERTIFICATES[name]
    bank.certify(*options)
    assert bank.verdicts() == (not reason, not reason)
    if reason:
        wait_for("the refusal's record", lambda: any(outcome.startswith(reason) for outcome in bank.refusals()))


def test_rsa_certificates_are_accepted_unless_signed_with_sha1(bank: Bank) -> None:
    key = make_key(bank.folder / "old", "-t", "rsa", "-b", "2048")
    bank.certify("-n", ME, authority=bank.rsa, key=key)
    assert bank.verdicts(key=key) == (True, True)
    bank.certify("-n", ME, "-t", "ssh-rsa", authority=bank.rsa, key=key)
    assert bank.verdicts(key=key) == (False, False)


def test_certificates_of_an_unknown_or_removed_ca_are_refused(bank: Bank) -> None:
    bank.certify("-n", ME, authority=bank.stranger)
    assert bank.verdicts() == (False, False)
    one, two, three = bank.cluster.names
    bank.cluster.run("user-ca", "add", str(public(bank.stranger)), "--name", "guests", node=one)
    for node in (two, three):
        bank.cluster.sftp(node, "pwd\n", user=ME, key=str(bank.key))
    login = bank.cluster.audit("--kind", "login", "--user", ME)[-1]
    assert login["target"].startswith("publickey SHA256:") and login["target"].endswith("id laptop serial 0 ca guests")
    bank.cluster.run("user-ca", "remove", "guests", node=two)
    for node in (three, one):
        assert bank.cluster.sftp(node, "pwd\n", user=ME, key=str(bank.key), check=False).returncode != 0


def test_a_revoked_certificate_is_refused_on_every_node_at_once(bank: Bank) -> None:
    bank.certify("-n", ME, "-z", "4711")
    for words, is_let_in in (
        (["--serial", "4711"], False),
        (["--serial", "4711", "--lift"], True),
        (["--key-id", "laptop"], False),
        (["--key-id", "laptop", "--lift"], True),
    ):
        bank.cluster.run("user-ca", "revoke", "staff", *words)
        for node in bank.cluster.names:
            done = bank.cluster.sftp(node, "pwd\n", user=ME, key=str(bank.key), check=False)
            assert (done.returncode == 0) is is_let_in, (words, node)


@pytest.mark.parametrize(
    ("source", "is_first", "is_second"),
    [
        ("127.0.0.2", False, True),
        pytest.param("127.0.0.0/8,!127.0.0.1", False, True, marks=pytest.mark.soak),
        pytest.param("127.0.0.?", True, True, marks=pytest.mark.soak),
        pytest.param("192.0.2.0/24", False, False, marks=pytest.mark.soak),
    ],
)
def test_a_key_is_accepted_only_from_the_addresses_in_its_from_option(
    bank: Bank, source: str, is_first: bool, is_second: bool
) -> None:
    key = make_key(bank.folder / f"from{len(os.listdir(bank.folder))}")
    line = bank.folder / "line"
    line.write_text(f'from="{source}",no-pty {public(key).read_text()}')
    bank.sshd.authorized.write_bytes(line.read_bytes())
    bank.cluster.run("user", "key", "add", ME, str(line))
    assert bank.verdicts(key=key) == (is_first, is_first)
    assert bank.verdicts("-o", "BindAddress=127.0.0.2", key=key) == (is_second, is_second)


def test_key_restrictions_use_the_client_address_of_a_relayed_connection(
    bank: Bank, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    cluster = bank.cluster
    key = make_key(tmp_path / "key")
    cluster.run("user", "key", "add", "demo", str(public(key)), "--from", "127.0.0.2,2001:db8::/32")
    one, _, three = cluster.names
    cluster.pin(one, three)
    request.addfinalizer(lambda: cluster.pin(one))
    cluster.sftp(one, "pwd\n", "-o", "BindAddress=127.0.0.2", key=str(key))
    login = cluster.audit("--kind", "login", "--user", "demo")[-1]
    assert login["address"].startswith("127.0.0.2:") and login["member"] == three
    assert cluster.sftp(one, "pwd\n", key=str(key), check=False).returncode != 0
    refusals = wait_for(
        "its record", lambda: cluster.audit("--kind", "login_refused", "--user", "demo", "--after", str(login["index"]))
    )
    assert refusals[-1]["address"] == "127.0.0.1"


def test_a_key_expires_on_every_node(bank: Bank) -> None:
    cluster = bank.cluster
    key = make_key(bank.folder / "brief")
    lasting = make_key(bank.folder / "lasting")

    def add(which: Path, lifetime_s: int) -> datetime:
        expiry = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=lifetime_s)
        cluster.run("user", "key", "add", ME, str(public(which)), "--expires", f"{expiry:%Y-%m-%dT%H:%M:%SZ}")
        return expiry

    def refused(node: str, which: Path = key) -> bool:
        return cluster.sftp(node, "pwd\n", user=ME, key=str(which), check=False).returncode != 0

    add(lasting, 3600)
    assert not any(refused(node, lasting) for node in cluster.names)
    soon = add(key, 6)
    assert not refused(cluster.names[0]) or datetime.now(UTC) >= soon, "refused before its expiry"
    shown = json.loads(cluster.run("user", "key", "list", ME, "-o", "json").stdout)
    assert f"{soon:%Y-%m-%dT%H:%M:%S}" in {str(each["expires"])[:19] for each in shown}
    wait_for("the time of its expiry", lambda: datetime.now(UTC) >= soon)
    for node in cluster.names:
        wait_for("the key's end", lambda node=node: refused(node))  # type: ignore[misc]
    wait_for("its record", lambda: any(outcome.startswith("an expired key") for outcome in bank.refusals()))
    done = cluster.run("user", "key", "add", ME, str(public(bank.key)), "--expires", "2020-01-01", check=False)
    assert done.returncode == 1 and b"expired already" in done.stderr and done.stderr.count(b"\n") == 1
