"""The cluster of the delivery matrix, which clients reach directly, through proxies or through failing networks."""

from __future__ import annotations

import queue
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import trustme

from tests.support.clients.delivery_matrix import CUT_AFTER_BYTES, SIZE
from tests.support.clients.network import FailingNetwork
from tests.support.clients.uploaders import FTPS, HTTPS, SFTP, Uploader
from tests.support.clients.workflow_matrix import api
from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.suite.ports import own_address

PARALLEL_CELLS = 6
PASSIVE_PORTS = [range(first, first + 20) for first in (61000, 61100, 61200)]
"""Within the ranges that the manual's HAProxy configuration forwards to each node."""


class MatrixSite:
    """The cluster, the addresses of its proxies, and an address for each failing network that can exist at a time."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self.proxies: dict[str, tuple[str, int]] = {}
        self._free_addresses: queue.SimpleQueue[str] = queue.SimpleQueue()

    def start(self, passive_ports: Sequence[range] = PASSIVE_PORTS) -> None:
        """Starts the nodes with a certificate for all these addresses.

        Without `passive_ports`, other tests can run at the same time, but FTPS works only directly.
        """
        addresses = [own_address(30 + number) for number in range(PARALLEL_CELLS)]
        for address in addresses:
            self._free_addresses.put(address)
        authority = trustme.CA()
        issued = authority.issue_cert(
            "127.0.0.1", "files.example", *addresses, *(host for host, _ in self.proxies.values())
        )
        authority.cert_pem.write_to_path(self.folder / "ca.crt")
        issued.cert_chain_pems[0].write_to_path(self.folder / "server.crt")
        issued.private_key_and_cert_chain_pem.write_to_path(certificate := str(self.folder / "server.pem"))
        self.advertised = ", ".join(["auto", *(f"{address}/32={address}" for address in addresses)])
        self._passive_ports = [port for ports in passive_ports for port in ports]
        for number in (1, 2, 3):
            add_settings(
                self.cluster,
                f"n{number}",
                ftp_advertise=self.advertised,
                https_certificate=certificate,
                admin_certificate=certificate,
            )
        for number, ports in enumerate(passive_ports, 1):
            add_settings(self.cluster, f"n{number}", ftp_passive_ports=f"{ports[0]}-{ports[-1]}")
        self.cluster.start()
        self.cluster.about["ca"] = str(self.folder / "ca.crt")
        self.cluster.pin("n1", "n2")  # so that clients also meet relayed sessions
        known_hosts = Path(self.cluster.about["known_hosts"]).read_text()
        (self.folder / "known_hosts").write_text(re.sub(r"(?m)^\S+", "*", known_hosts))

    def entrances(self, protocol: str, has_proxy: bool = False) -> tuple[str, list[int]]:
        """The host of a route, and its ports: one for each node, or the proxy's."""
        if has_proxy:
            host, port = self.proxies[protocol]
            return host, [port]
        key = {SFTP: "sftp", FTPS: "ftp", HTTPS: "https"}[protocol]
        return "127.0.0.1", [int(node[key].rpartition(":")[2]) for node in self.cluster.about["nodes"]]

    @contextmanager
    def failing_network(
        self, sender: Uploader, has_proxy: bool = False, also: str = ""
    ) -> Iterator[tuple[str, FailingNetwork]]:
        """A network in front of the sender's entrances and of those of the protocol `also`, and its address."""
        host, ports = self.entrances(sender.protocol, has_proxy)
        if also:
            ports += self.entrances(also)[1]
        if FTPS in (sender.protocol, also):
            ports += self._passive_ports
        address = self._free_addresses.get()
        try:
            with FailingNetwork(address, host, {*ports}, CUT_AFTER_BYTES, SIZE * sender.sends_twice) as network:
                yield address, network
        finally:
            self._free_addresses.put(address)

    def wait_for_logout(self, user: str) -> None:
        wait_for(
            "the end of the sessions",
            lambda: all(  # those of HTTPS outlive their connections
                session["protocol"] == "https" for session in api(self.cluster, "sessions", user=user)["sessions"]
            ),
        )
