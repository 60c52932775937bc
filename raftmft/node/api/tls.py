"""The certificate of the admin port: either the site's own, or one for this host that the cluster's CA signs.

The second kind is issued here, for the member's key. It cannot authenticate a link between members, because its
fingerprint is not listed. The certificate files and the host's addresses are checked periodically. A problem is logged
once, and the port keeps its current certificate, because an admin certificate must never stop file transfers.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

import ifaddr
import trio
from cryptography import x509
from cryptography.hazmat.primitives import serialization as pem

from raftmft.cluster.certificates import IssuedCertificate, sign_server, write_file
from raftmft.cluster.wrapping import read_key_file
from raftmft.core.validity import Validity
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.host.tls_files import UNUSABLE, alternative_names, as_pem, read_file, read_pair, server_context
from raftmft.text.addresses import address_text

log = logging.getLogger(__name__)

LOOK_EVERY_S = 5.0
RENEW_BEFORE = timedelta(days=30)


def needs_tls(host: str) -> bool:
    """Whether traffic to a listener on this address can leave the host."""
    return not ipaddress.ip_address(host.partition("%")[0]).is_loopback


class AdminTls:
    """Keeps the admin port's TLS context up to date. `bound` is the listener's address.

    `context` applies to the next connection, and is None if the port serves plain HTTP.
    """

    def __init__(
        self,
        settings: Settings,
        data_dir: DataDir,
        bound: str,
        authority: Callable[[], IssuedCertificate],
        *,
        look_every_s: float = LOOK_EVERY_S,
    ) -> None:
        self._settings = settings
        self._data_dir = data_dir
        self._authority = authority
        self.look_every_s = look_every_s
        self.is_on = needs_tls(bound) or bool(settings.admin_certificate)
        host = settings.advertise if ipaddress.ip_address(bound).is_unspecified else bound
        self.url = settings.admin_url.rstrip("/") or (
            f"{'https' if self.is_on else 'http'}://{address_text(host, settings.admin_port)}"
        )
        """The address at which browsers reach the port."""
        self.context: ssl.SSLContext | None = None
        self.validity = Validity()
        self._installed: IssuedCertificate | None = None
        self._uses_site_certificate = False
        self._last_problem = ""
        if self.is_on:  # a host that has just joined cannot sign yet
            files = data_dir.certificates
            self._install(IssuedCertificate(read_file(files.certificate), read_key_file(files.key)))
            self._refresh(self._signer())

    async def run(self) -> None:
        """Loads a new certificate within LOOK_EVERY_S of a change. Runs until cancelled."""
        while self.is_on:
            await trio.sleep(self.look_every_s)
            await trio.to_thread.run_sync(self._refresh, self._signer(), abandon_on_cancel=True)

    def _signer(self) -> IssuedCertificate | None:
        try:
            return self._authority()
        except RaftmftError:
            return None

    def _refresh(self, signer: IssuedCertificate | None) -> None:
        settings = self._settings
        folder = self._data_dir.path
        problem = ""
        if settings.admin_certificate:
            try:
                self._install(read_pair(folder, settings.admin_certificate, settings.admin_key))
                self._uses_site_certificate = True
            except (ConfigError, *UNUSABLE) as error:
                problem = f"admin_certificate or admin_key: {error}"
        if not self._uses_site_certificate and signer is not None:
            try:
                self._install(self._own(signer))
            except (ConfigError, OSError, *UNUSABLE) as error:
                problem = problem or f"cannot issue a certificate for this host: {error}"
        if problem and problem != self._last_problem:
            log.warning("the admin port keeps its current certificate; %s", problem)
        self._last_problem = problem

    def _own(self, signer: IssuedCertificate) -> IssuedCertificate:
        """Returns this host's certificate. The stored one is reused while it is valid, since browsers remember it."""
        files = self._data_dir.certificates
        names = _names(self._settings)
        key = read_key_file(files.key)
        with suppress(ConfigError, *UNUSABLE):
            kept = read_file(self._data_dir.admin_certificate)
            found = x509.load_pem_x509_certificate(kept)
            found.verify_directly_issued_by(x509.load_pem_x509_certificate(signer.certificate))
            if (
                found.public_key() == pem.load_pem_private_key(key, None).public_key()
                and found.not_valid_before_utc < datetime.now(UTC) < found.not_valid_after_utc - RENEW_BEFORE
                and set(names) <= set(found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
            ):
                return IssuedCertificate(kept, key)
        issued = sign_server(signer, key, names)
        write_file(self._data_dir.admin_certificate, issued, mode=0o644)
        return IssuedCertificate(issued, key)

    def _install(self, files: IssuedCertificate) -> None:
        """Starts using a certificate and its key. Raises ConfigError, and changes nothing, if they are unusable."""
        if files == self._installed:
            return
        both = as_pem(files)
        context = server_context(both)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols(["http/1.1"])
        leaf = x509.load_pem_x509_certificate(both)
        self.context = context
        self._installed = files
        self.validity = Validity.from_seconds(
            leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()
        )


def _names(settings: Settings) -> list[x509.GeneralName]:
    """Returns every name and address by which a client may reach this host."""
    hosts = [
        settings.advertise,
        urlsplit(settings.admin_url).hostname,
        settings.admin_listen,
        socket.gethostname(),
        "localhost",
        *settings.certificate_hosts(),
        *(ip.ip if isinstance(ip.ip, str) else ip.ip[0] for adapter in ifaddr.get_adapters() for ip in adapter.ips),
    ]
    return alternative_names(filter(None, hosts))
