"""Runs Debian's Pebble, an ACME server that really validates, and its DNS server. All listen on loopback ports."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import requests
import trustme

from tests.support.clients import https
from tests.support.cluster.harness import Cluster, wait_for

NAME = "files.example"
_PATH = f"{sys.prefix}/pebble/usr/bin:/usr/bin"
EAB_KID = "kid-1"
EAB_KEY = "c2l4dGVlbiBieXRlcyBhbmQgc2l4dGVlbiBtb3JlLi4"
OTHER_EAB_KID = "kid-2"
_DNS_PROGRAM = """#!/bin/sh
echo "$@" >> "$0.log"
[ "$1" = present ] && verb=set || verb=clear
exec curl -q -sS --noproxy '*' -d "{\\"host\\": \\"$2\\", \\"value\\": \\"$3\\"}" URL/$verb-txt
"""


class Pebble:
    """Resolves every name to `address`, and validates TLS-ALPN-01 at `tls_port`. It rejects some good nonces.

    `directory` is its URL, whose server `ca_file` verifies. `root` verifies the certificates that it issues.
    `dns_program` sets its TXT records, and appends its arguments to a file with the suffix .log.
    """

    def __init__(
        self,
        folder: Path,
        tls_port: int,
        *,
        address: str = "127.0.0.1",
        lifetime_s: int = 90 * 86400,
        needs_eab: bool = False,
    ) -> None:
        self._folder = folder / "pebble"
        self._address = address
        self._running = ExitStack()
        self._config = {
            "tlsPort": tls_port,
            "httpPort": tls_port,
            "certificateValidityPeriod": lifetime_s,
            "externalAccountBindingRequired": needs_eab,
            "externalAccountMACKeys": {EAB_KID: EAB_KEY, OTHER_EAB_KID: EAB_KEY},
            "domainBlocklist": ["blocked.example"],
        }
        self.ca_file, self.root, self.dns_program, self.log = (
            self._folder / name for name in ("ca.pem", "root.pem", "set-dns", "log")
        )

    def __enter__(self) -> Pebble:
        if shutil.which("pebble", path=_PATH) is None:
            pytest.skip("Pebble is missing: apt-get install pebble")
        self._folder.mkdir()
        self.server, management, dns, dns_management = (f"127.0.0.1:{port}" for port in _free_ports(4))
        self.directory, self._dns_url = f"https://{self.server}/dir", f"http://{dns_management}"
        authority = trustme.CA()
        pem = self._folder / "server.pem"
        config = self._folder / "config.json"
        authority.cert_pem.write_to_path(self.ca_file)
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
        config.write_text(
            json.dumps(
                {
                    "pebble": self._config
                    | {
                        "listenAddress": self.server,
                        "managementListenAddress": management,
                        "certificate": str(pem),
                        "privateKey": str(pem),
                    }
                }
            )
        )
        self.dns_program.write_text(_DNS_PROGRAM.replace("URL", self._dns_url))
        self.dns_program.chmod(0o755)
        with self._running:
            self._start(
                "pebble-challtestsrv",
                "-dns01",
                dns,
                "-management",
                dns_management,
                "-http01=",
                "-https01=",
                "-tlsalpn01=",
                "-defaultIPv4",
                self._address,
                "-defaultIPv6=",
            )
            self._start("pebble", "-strict", "-config", str(config), "-dnsserver", dns)
            for url in (self.directory, self._dns_url):
                wait_for("Pebble", lambda url=url: self._ask("GET", url) is not None)
            self.root.write_bytes(wait_for("its root", lambda: self._ask("GET", f"https://{management}/roots/0")))
            started = self._running.pop_all()
        self._running = started
        return self

    def __exit__(self, *_: object) -> None:
        self._running.close()

    def allow(self, cluster: Cluster) -> None:
        """Lets the cluster connect to this loopback address."""
        cluster.run("config", "set", "rules.allowed_hosts", self.server)

    def enable_words(self, *names: str) -> tuple[str, ...]:
        """The command that gets a certificate from this server."""
        return (
            "https",
            "acme",
            "enable",
            *names,
            "--directory",
            self.directory,
            "--ca-file",
            str(self.ca_file),
            "--agree-terms",
        )

    def count(self, text: str) -> int:
        """How often its log has a text, such as "Issued certificate" or "Added order"."""
        return self.log.read_text().count(text)

    def _start(self, program: str, *options: str) -> None:
        environment = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "10", "PEBBLE_AUTHZREUSE": "0"}
        with open(self.log, "ab") as log:
            process = subprocess.Popen(
                [shutil.which(program, path=_PATH), *options], env=environment, stdout=log, stderr=log
            )
        self._running.enter_context(process)
        self._running.callback(process.kill)

    def _ask(self, method: str, url: str) -> bytes | None:
        with suppress(requests.ConnectionError), requests.Session() as session:
            session.trust_env = False
            return session.request(method, url, verify=str(self.ca_file), timeout=60).content
        return None


def serial(cluster: Cluster, node: str, ca: Pebble) -> str | None:
    """The serial number of a node's HTTPS certificate, or None unless `ca` has issued it for NAME."""
    with suppress(OSError), https.connect(cluster, node, str(ca.root), NAME) as connection:
        return connection.getpeercert()["serialNumber"]
    return None


def _free_ports(count: int) -> list[int]:
    with ExitStack() as opened:
        return [opened.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]
