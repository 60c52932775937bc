"""Partners reach three members through two gateways, behind a load balancer that uses them in turn on every port.

The network is that of tests/support/cluster/dmz.py, and the settings are those of docs/operations/gateway.md. Each test
repairs what it has broken. `./scripts/soak gateway` runs them.
"""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.support.clients.https import demo_login
from tests.support.clients.scenarios import MIB, contents
from tests.support.cluster.dmz import (
    DMZ,
    INSIDE,
    INTERNET,
    PUBLIC,
    DmzGateway,
    Network,
    kill,
    load_balancer,
    why_not,
)
from tests.support.cluster.harness import wait_for
from tests.support.suite import forked

pytestmark = [pytest.mark.soak, pytest.mark.skipif(bool(why_not()), reason=why_not())]

WAYS = {
    "epsv": ("ftp://{}",),
    "pasv": ("ftp://{}", "--disable-epsv", "--no-ftp-skip-pasv-ip"),
    "tls-1.2": ("ftp://{}", "--tls-max", "1.2"),
    "implicit": ("ftps://{}",),
    "https": ("https://{}/files",),
    "sftp": ("sftp://{}", "--insecure"),
}
"""The URL of the user's home directory, and options of curl."""


class Site:
    def __init__(self, stack, cluster):
        self.cluster = cluster
        self.folder = cluster.folder.parent
        self.network = Network(stack)
        self.partners = [self.network.add(f"{INTERNET}.{number}") for number in (20, 21)]
        inside = self.network.add(f"{INSIDE}.10")
        cluster.prelude = inside.prelude
        with inside.entered():
            cluster.start()
        for key in ("sftp.public_address", "ftp.public_address", "proxy.trusted"):
            cluster.run("config", "set", key, PUBLIC)
        cluster.run("config", "set", "https.public_url", f"https://{PUBLIC}")
        self.login = demo_login(cluster)
        self.gateways = [
            DmzGateway(cluster, f"dmz{number}", self.network.add(f"{DMZ}.{10 + number}")) for number in (1, 2)
        ]
        for gateway in self.gateways:
            cluster.run("gateway", "set", gateway.name, "--pool", "public", "--require-session-reuse")
            gateway.start()
        self.wait_for_pool()
        self.balancer = self.network.add(PUBLIC)

    def wait_for_pool(self):
        wait_for(
            "the pool",
            lambda: all(
                row["state"] == "connected" and row["ftps"] and row["ftps"]["peers"]
                for row in json.loads(self.cluster.run("gateway", "list", "-o", "json").stdout)
            ),
        )

    def file(self, name, size):
        (self.folder / name).write_bytes(os.urandom(size))
        return self.folder / name

    def curl_words(self, way, name, *more):
        home, *options = WAYS[way]
        return [
            "curl",
            "-q",
            "-sS",
            "--fail",
            "--noproxy",
            "*",
            "--ssl-reqd",
            "--cacert",
            self.cluster.ca,
            "--user",
            ":".join(self.login),
            *options,
            *more,
            f"{home.format(PUBLIC)}/{name}",
        ]

    def curl(self, way, name, *more):
        return self.partners[0].run(*self.curl_words(way, name, *more)).stdout

    def assert_transfers(self, way, name):
        file = self.file(name, MIB)
        self.curl(way, name, "-T", file)
        assert [self.curl(way, name) == file.read_bytes() for _ in range(6)] == [True] * 6

    def begin_upload(self, name, file):
        """Returns the client of a slow upload, when it has read the first part of the file."""
        client = self.partners[0].start(*self.curl_words("epsv", name, "-T", file, "--limit-rate", "1M"))
        wait_for("the first part", lambda: int(Path(f"/proc/{client.pid}/io").read_text().split()[1]) > 2 * MIB)
        return client

    def uploaders(self, name):
        """The client's address for each complete upload of a file."""
        return [
            record["address"].rpartition(":")[0]
            for record in self.cluster.audit("--kind", "upload")
            if record["path"].endswith(f"/{name}")
        ]


@pytest.fixture(scope="module")
def site(module_clusters):
    forked.run(["--version"], env=os.environ, timeout=180)  # its fork server must not start in one of the namespaces
    with ExitStack() as stack:
        site = Site(stack, module_clusters(3, start=False))
        yield site
        assert not [gateway.log for gateway in site.gateways if "Traceback" in gateway.log]


@pytest.fixture(autouse=True)
def haproxy(site):
    """Each test has its own, so that no earlier failure affects the order of its turns."""
    with load_balancer(site.balancer, site.folder, site.gateways):
        yield


@pytest.mark.parametrize("way", WAYS)
def test_every_transfer_succeeds_and_has_the_address_of_its_client(site, way):
    before = [gateway.host.sent_bytes for gateway in site.gateways]
    site.assert_transfers(way, way)
    assert site.uploaders(way) == [site.partners[0].address]
    assert all(gateway.host.sent_bytes - sent > MIB for gateway, sent in zip(site.gateways, before, strict=True))


def test_simultaneous_sessions_each_get_their_own_files(site):
    def mirror(number):
        (source := site.folder / f"batch{number}").mkdir()
        for size in range(0, 250_000, 10_000):
            site.file(f"{source.name}/{size}", size)
        copy = source.with_suffix(".back")
        site.partners[number % 2].run(
            "lftp",
            "--norc",
            "-c",
            (
                f"set ssl:ca-file {site.cluster.ca}; set ftp:ssl-force yes; set net:max-retries 1; "
                f"set cmd:fail-exit yes; open -u {','.join(site.login)} {PUBLIC}; "
                f"mirror -R {source} {source.name}; mirror {source.name} {copy}"
            ),
        )
        return contents(copy) == contents(source)

    with ThreadPoolExecutor(20) as threads:
        assert all(threads.map(mirror, range(20)))


def test_doctor_accepts_the_settings_of_the_manual(site):
    lines = [
        line
        for line in site.cluster.run("doctor", check=False).stdout.decode().splitlines()
        if "gateway" in line or "passive" in line
    ]
    assert any("dmz1 forwards to dmz2" in line for line in lines)
    assert [line for line in lines if not line.startswith("ok")] == []


def test_transfers_continue_without_a_member(site):
    site.cluster.kill("n3")
    try:
        wait_for("a login", lambda: site.partners[0].run(*site.curl_words("epsv", ""), check=False).returncode == 0)
        site.assert_transfers("epsv", "without-n3")
    finally:
        site.cluster.restart("n3")
        site.cluster.settle()
        site.wait_for_pool()


@pytest.mark.parametrize("failure", ["killed", "unplugged"])
def test_cut_uploads_are_resumed_through_the_other_gateway(site, failure):
    """There is one upload for each combination of the gateways of its control and data connections."""
    file = site.file(failure, 24 * MIB)
    partner = site.partners[0]
    lost = site.gateways[1]
    clients = {}
    for number in range(4):
        if number == 2:
            site.curl("epsv", "", "--head")  # takes a turn on the control port only
        clients[f"{failure}{number}"] = site.begin_upload(f"{failure}{number}", file)
    fail, repair = {
        "killed": (partial(kill, lost.process), lost.start),
        "unplugged": [partial(site.network.plug, lost.host, is_in) for is_in in (False, True)],
    }[failure]
    fail()
    try:
        cut = [name for name, client in clients.items() if client.wait(240) != 0]
        assert len(cut) == 3
        assert failure == "killed" or "dmz2 no longer answers" in site.gateways[0].log
        for name in cut:
            assert not site.uploaders(name)
            site.curl("epsv", name, "-T", file, "--continue-at", "-")
        for name in clients:
            assert site.curl("pasv", name) == file.read_bytes()
            assert site.uploaders(name) == [partner.address]
    finally:
        repair()
        site.wait_for_pool()
    before = lost.host.sent_bytes
    wait_for(
        "a download through the repaired gateway",
        lambda: site.curl("epsv", cut[0]) and lost.host.sent_bytes - before > file.stat().st_size,
    )
