"""A company replaces its sshd with a cluster behind two gateways, and its partners change nothing.

The network is that of tests/support/cluster/dmz.py. The move happens once, in the fixture. Each test repairs what it
has broken. `./scripts/soak gateway` runs them.
"""

from __future__ import annotations

import json
import os
import socket
import ssl
import subprocess
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.clients.https import demo_login
from tests.support.clients.scenarios import MIB, THEN, contents
from tests.support.clients.workflow_matrix import api
from tests.support.cluster.dmz import DMZ, INSIDE, INTERNET, PUBLIC, DmzGateway, Network, OldServer, kill, why_not
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import wait_for
from tests.support.cluster.templates import ForkedCluster
from tests.support.https.pebble import Pebble
from tests.support.partners.proxies import Tinyproxy
from tests.support.suite import forked

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.timings({"features.acme.service.CHECK_DUE_S": 0.5}),
]

KNOWN_HOST_KEYS = {"acme": "ssh-ed25519", "globex": "rsa-sha2-512"}
"""Each partner's client knows only one key of the old server."""
NAME = "files.example"
SLOW_KBITS = 4000
CUT_AFTER_BYTES = 3 * MIB


class Company:
    """All hosts. The three members share one, `inside`."""

    def __init__(self, stack: ExitStack, cluster: ForkedCluster) -> None:
        self.cluster = cluster
        self.folder = cluster.folder.parent
        self.network = Network(stack)
        self.inside = self.network.add(f"{INSIDE}.10")
        self.partner = self.network.add(f"{INTERNET}.20")
        self.nas = self.folder / "nas"
        (self.nas / "orders").mkdir(parents=True)
        (self.nas / ".raftmft-mount").touch()
        with (proxy_host := self.network.add(f"{DMZ}.30")).entered():
            self.proxy = stack.enter_context(Tinyproxy(self.folder / "proxy", host=proxy_host.address))

    def run_old_server(self) -> None:
        """Each partner logs in for the first time, and remembers the host key."""
        for user, algorithm in KNOWN_HOST_KEYS.items():
            self.partner.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / f"{user}.key")
            (self.folder / f"{user}.config").write_text(
                f"User {user}\nIdentityFile {self.folder}/{user}.key\nIdentitiesOnly yes\nStrictHostKeyChecking yes\n"
                f"UserKnownHostsFile {self.folder}/{user}.known_hosts\nHostKeyAlgorithms {algorithm}\n"
            )
        self.old = OldServer(
            self.network.add(PUBLIC),
            self.folder / "old",
            {user: self.folder / f"{user}.key.pub" for user in KNOWN_HOST_KEYS},
        )
        for user in KNOWN_HOST_KEYS:
            out = self.old.home(user) / "out"
            (out / "empty").mkdir(parents=True)
            for name, size, mode in (("März 50%.csv", 70_000, 0o644), (".env.prod", 0, 0o444), ("run", 9, 0o755)):
                (out / name).write_bytes(os.urandom(size))
                (out / name).chmod(mode)
                os.utime(out / name, (THEN, THEN))
            (out / "latest").symlink_to("März 50%.csv")
            self.sftp(user, "pwd", "-o", "StrictHostKeyChecking=accept-new")

    def start_cluster(self) -> None:
        for name in ("n1", "n2", "n3"):
            add_settings(self.cluster, name, directories=[str(self.nas)], **self.proxy.settings)
        self.cluster.prelude = self.inside.prelude
        with self.inside.entered():
            self.cluster.start()
        self.cluster.run("config", "set", "https.public_url", f"https://{PUBLIC}")
        self.cluster.run("config", "set", "ftp.public_address", PUBLIC)
        self.gateways = [
            DmzGateway(self.cluster, f"dmz{number}", self.network.add(f"{DMZ}.{10 + number}")) for number in (1, 2)
        ]
        for gateway in self.gateways:
            gateway.start()

    def move(self) -> None:
        """Follows docs/getting-started/migrate.md. One partner uploads between the first import and the switch."""
        run = self.cluster.run
        root = self.old.root
        for key in root.glob("etc/ssh/ssh_host_*_key"):
            run("hostkey", "import", key, "--yes")
        run("user", "import", root / "etc/passwd", "--authorized-keys", "/etc/ssh/keys/%u")
        self._import_files()
        self.sftp("acme", f"put {self.file('late', 1000)} in/")
        self.before = {user: self.view(user, "before") for user in KNOWN_HOST_KEYS}
        kill(self.old.process)
        self.network.plug(self.old.host, False)
        self._import_files("--sync", "--yes")
        for gateway in self.gateways:
            gateway.start_keepalived()
        self.holder(*self.gateways)

    def _import_files(self, *options: str) -> None:
        for user in KNOWN_HOST_KEYS:
            self.cluster.run("file", "import", self.old.home(user), f"/{user}", *options)

    def holder(self, *gateways: DmzGateway) -> DmzGateway:
        """Waits until exactly one gateway has the public address, and that is one of these."""

        def find() -> DmzGateway | None:
            holders = [gateway for gateway in self.gateways if gateway.host.has(PUBLIC)]
            return holders[0] if len(holders) == 1 and holders[0] in gateways else None

        return wait_for("the public address", find)

    def file(self, name: str, size: int) -> Path:
        (self.folder / name).write_bytes(os.urandom(size))
        return self.folder / name

    def sftp_words(self, user: str, *options: object) -> list[object]:
        return ["sftp", "-F", self.folder / f"{user}.config", "-b", "-", *options, PUBLIC]

    def sftp(self, user: str, batch: str, *options: object) -> str:
        return self.partner.run(*self.sftp_words(user, *options), input=batch).stdout.decode()

    def curl(self, *words: object, ca: object = None) -> bytes:
        return self.partner.run(
            "curl",
            "-q",
            "-sS",
            "--fail",
            "--noproxy",
            "*",
            "--ssl-reqd",
            "--cacert",
            ca or self.cluster.ca,
            "--user",
            ":".join(demo_login(self.cluster)),
            *words,
        ).stdout

    def view(self, user: str, label: str) -> dict[str, Any]:
        """What a partner can see: names, content, the files' modes and times, and where the link leads."""
        copy = self.folder / f"{user}-{label}"
        self.sftp(user, f"get -rp / {copy}\nget out/latest {copy}/followed")
        return {
            name: data and (data, (copy / name).stat().st_mode, name == "followed" or (copy / name).stat().st_mtime)
            for name, data in contents(copy).items()
        }

    def begin_upload(self, user: str, file: Path) -> subprocess.Popen[bytes]:
        """Returns the client of a slow upload into `in`, when it has sent CUT_AFTER_BYTES."""
        before = self.partner.sent_bytes
        client = self.partner.start(*self.sftp_words(user, "-l", SLOW_KBITS), stdin=subprocess.PIPE)
        client.stdin.write(f"put {file} in/\nbye\n".encode())
        client.stdin.flush()
        wait_for("the first part", lambda: self.partner.sent_bytes - before > CUT_AFTER_BYTES)
        return client

    def records(self, kind: str, name: str) -> list[dict[str, Any]]:
        """The audit records of one kind about the files of this name."""
        records = self.cluster.audit("--kind", kind, node=self.cluster.running()[0])
        return [record for record in records if record["path"].endswith(f"/{name}")]


@pytest.fixture(scope="module")
def company(module_clusters: Clusters) -> Iterator[Company]:
    forked.run(["--version"], env=os.environ, timeout=180)  # its fork server must not start in one of the namespaces
    with ExitStack() as stack:
        company = Company(stack, module_clusters(3, start=False))
        company.run_old_server()
        company.start_cluster()
        company.move()
        yield company
        assert not [gateway.log for gateway in company.gateways if "Traceback" in gateway.log]


def host_of(record: dict[str, Any]) -> str:
    return record["address"].rpartition(":")[0]


def assert_resumes(company: Company, file: Path) -> None:
    """The cut upload was not taken for complete, and its client sends only the rest."""
    assert not company.records("upload", file.name)
    before = company.partner.sent_bytes
    company.sftp("globex", f"reput {file} in/{file.name}\nget in/{file.name} {file}.back")
    assert company.partner.sent_bytes - before < file.stat().st_size
    assert Path(f"{file}.back").read_bytes() == file.read_bytes()
    assert [host_of(record) for record in company.records("upload", file.name)] == [company.partner.address]


def test_the_firewall_drops_connections_from_the_dmz_inward(company: Company) -> None:
    with company.inside.entered(), socket.create_server((company.inside.address, 0)) as server:
        assert company.network.router.reaches(*server.getsockname())
        for gateway in company.gateways:
            before = company.network.dropped_inward
            with gateway.host.entered(), pytest.raises(TimeoutError):
                socket.create_connection(server.getsockname(), 0.5)
            assert company.network.dropped_inward > before
    rows = json.loads(company.cluster.run("gateway", "list", "-o", "json").stdout)
    assert [(row["state"], len(row["members"])) for row in rows] == [("connected", 3)] * 2


@pytest.mark.parametrize("user", KNOWN_HOST_KEYS)
def test_an_unchanged_client_sees_its_old_files(company: Company, user: str) -> None:
    before = company.before[user]
    assert {"out/empty", "out/.env.prod", "followed"} <= before.keys() and ("in/late" in before) == (user == "acme")
    after = company.view(user, "after")
    assert {name: after.get(name, "missing") for name in before} == before
    assert {host_of(record) for record in company.cluster.audit("--kind", "login", "--user", user)} == {
        company.partner.address
    }


def test_ftps_and_https_use_the_same_address(company: Company) -> None:
    file = company.file("by-curl", MIB)
    company.curl("-T", file, f"ftp://{PUBLIC}/by-ftps")
    company.curl("-T", file, f"https://{PUBLIC}/files/by-https")
    assert company.curl(f"https://{PUBLIC}/files/by-ftps") == file.read_bytes()
    assert company.curl("--disable-epsv", "--no-ftp-skip-pasv-ip", f"ftp://{PUBLIC}/by-https") == file.read_bytes()
    logins = company.cluster.audit("--kind", "login", "--user", "demo")
    assert {(record["protocol"], host_of(record)) for record in logins} == {
        ("ftps", company.partner.address),
        ("https", company.partner.address),
    }


def test_a_zip_is_unpacked_and_delivered_to_the_nas_while_a_member_is_killed(company: Company) -> None:
    cluster = company.cluster
    entries = {"orders.csv": b"1;2\n", "scans/ü.tif": os.urandom(2 * CUT_AFTER_BYTES)}
    cluster.run("connection", "add", "nas", company.nas / "orders")
    cluster.run("folder", "add", "unpacked")
    cluster.run("rule", "add", "unpack", "--on", "upload", "--names", "*.zip", "--do", "unzip to=/:unpacked/{{stem}}/")
    cluster.run(
        "rule", "add", "deliver", "--on", "upload", "--folder", "unpacked", "--do", "push connection=nas to={{path}}"
    )
    with zipfile.ZipFile(archive := company.folder / "monday.zip", "w") as writer:
        for name, data in entries.items():
            writer.writestr(name, data)

    client = company.begin_upload("acme", archive)
    (victim,) = {row["member"] for row in api(cluster, "sessions", user="acme")["sessions"]}
    cluster.kill(victim)
    try:
        assert client.wait(60) != 0
        wait_for("a login", lambda: company.partner.run(*company.sftp_words("acme"), check=False).returncode == 0)
        assert not company.records("upload", archive.name) and not contents(company.nas / "orders")
        company.sftp("acme", f"put {archive} in/")
        wait_for("the delivery", lambda: contents(company.nas / "orders/monday") == entries | {"scans": None})
        assert [host_of(record) for record in company.records("upload", archive.name)] == [company.partner.address]
    finally:
        cluster.restart(victim)
        cluster.settle()


@pytest.mark.parametrize("failure", ["killed", "unplugged", "keepalived-stopped"])
def test_a_client_resumes_through_the_other_gateway(company: Company, failure: str) -> None:
    company.cluster.run("user", "set", "globex", "--max-sessions", "1")
    file = company.file(failure, 3 * CUT_AFTER_BYTES)
    lost = company.holder(*company.gateways)
    fail, repair = {
        "killed": (partial(kill, lost.process), lost.start),
        "unplugged": [partial(company.network.plug, lost.host, is_in) for is_in in (False, True)],
        "keepalived-stopped": (lost.keepalived.terminate, lost.start_keepalived),
    }[failure]
    client = company.begin_upload("globex", file)
    fail()
    try:
        assert client.wait(60) != 0
        company.holder(*set(company.gateways) - {lost})
        assert_resumes(company, file)
    finally:
        repair()


def test_a_client_is_released_when_the_firewall_loses_its_state(company: Company) -> None:
    company.cluster.run("user", "set", "globex", "--max-sessions", "1")
    client = company.begin_upload("globex", file := company.file("forgotten", 3 * CUT_AFTER_BYTES))
    company.network.router.run("conntrack", "--flush")
    assert client.wait(60) != 0
    wait_for("the end of the session", lambda: not api(company.cluster, "sessions", user="globex")["sessions"])
    assert_resumes(company, file)


def test_a_pull_job_reaches_the_internet_only_through_the_proxy(company: Company) -> None:
    run = company.cluster.run
    key = company.folder / "acme.key"
    bank = OldServer(company.network.add(f"{INTERNET}.40"), company.folder / "bank", {"us": Path(f"{key}.pub")})
    (bank.home("us") / "in/statement.xml").write_text("<balance/>")
    with company.inside.entered(), pytest.raises(TimeoutError):
        socket.create_connection((bank.host.address, 22), 0.5)
    run(
        "connection",
        "add",
        "bank",
        f"sftp://us@{bank.host.address}/in",
        "--key-file",
        key,
        "--host-key",
        bank.root / "etc/ssh/ssh_host_ed25519_key.pub",
    )
    run(
        "job",
        "add",
        "statements",
        "--connection",
        "bank",
        "--user",
        "demo",
        "--to",
        "/",
        "--every",
        "1h",
        "--after",
        "delete",
        "--disabled",
        "--stable-for",
        "0",
    )
    run("job", "run", "statements")
    assert company.curl(f"https://{PUBLIC}/files/statement.xml") == b"<balance/>"
    assert not contents(bank.home("us") / "in") and company.proxy.tunnels(22)


def test_a_certificate_is_issued_and_renewed_through_the_gateway(company: Company) -> None:
    """Pebble runs on the members' host, but finds only the public address for the name."""

    def certificate() -> bytes | None:
        with (
            suppress(ssl.SSLCertVerificationError),
            socket.create_connection((PUBLIC, 443), 60) as plain,
            ssl.create_default_context(cafile=ca.root).wrap_socket(plain, server_hostname=NAME) as secured,
        ):
            return secured.getpeercert(binary_form=True)
        return None

    with company.inside.entered(), Pebble(company.folder, 443, address=PUBLIC, lifetime_s=60) as ca:
        ca.allow(company.cluster)
        company.cluster.run(*ca.enable_words(NAME), "--key-type", "ecdsa")
        try:
            with company.partner.entered():
                first = wait_for("the certificate", certificate)
                wait_for("its renewal", lambda: certificate() not in (None, first), 120)
            for port, url in ((443, f"https://{NAME}/files/"), (21, f"ftp://{NAME}/")):
                company.curl("--resolve", f"{NAME}:{port}:{PUBLIC}", url, ca=ca.root)
        finally:
            company.cluster.run("https", "acme", "disable", "--yes")
            company.cluster.settle()
