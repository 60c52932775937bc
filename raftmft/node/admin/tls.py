"""The certificate of the admin port: the site's own, or one for this host that the cluster's authority signs.

The latter is made here, for the member's key. It cannot serve a link between members: its fingerprint is not listed.
Files and addresses are looked at again and again. Whatever is wrong with them is told once, and the port goes on with
what it has: a certificate for administrators must not keep partners out.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlsplit

import ifaddr
import trio
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization as pem

from raftmft.cluster.certificates import Issued, expires_at, sign_server, write_file
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.memory_file import memory_file
from raftmft.node.host.settings import Settings
from raftmft.text.addresses import address_text
from raftmft.text.encodings import text_of_bytes

log = logging.getLogger(__name__)

LOOK_EVERY_S = 5.0
RENEW_BEFORE = timedelta(days=30)
MAX_FILE_BYTES = 1 << 20
_UNUSABLE = (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion, x509.ExtensionNotFound)
"""What cryptography raises for a damaged certificate."""


def needs_tls(host: str) -> bool:
    """Whether what is sent to a listener at this address may leave the host."""
    return not ipaddress.ip_address(host.partition("%")[0]).is_loopback


class AdminTls:
    """`context` is for the next connection, None if the port speaks plain HTTP. `bound`: the listener's address."""

    def __init__(self, settings: Settings, data_dir: DataDir, bound: str, authority_key: Callable[[], bytes]) -> None:
        self._settings, self._data_dir, self._authority_key = settings, data_dir, authority_key
        self.is_on = needs_tls(bound) or bool(settings.admin_certificate)
        host = settings.advertise if ipaddress.ip_address(bound).is_unspecified else bound
        self.url = settings.admin_url.rstrip("/") or (
            f"{'https' if self.is_on else 'http'}://{address_text(host, settings.admin_port)}")
        """Where browsers find the port."""
        self.context: ssl.SSLContext | None = None
        self.end_s = 0.0
        self.authority_end_s = expires_at(data_dir.certificates.authority.read_bytes()).timestamp()
        self._shown: Issued | None = None
        self._is_sites, self._told = False, ""
        if self.is_on:  # a host that has just joined cannot sign yet
            self._show(Issued(_read(data_dir.certificates.certificate), _read(data_dir.certificates.key)))
            self._look(self._signer())

    async def run(self) -> None:
        """Takes a new certificate into use within LOOK_EVERY_S; until cancelled."""
        while self.is_on:
            await trio.sleep(LOOK_EVERY_S)
            await trio.to_thread.run_sync(self._look, self._signer(), abandon_on_cancel=True)

    def _signer(self) -> bytes | None:
        try:
            return self._authority_key()
        except RaftmftError:
            return None

    def _look(self, signer: bytes | None) -> None:
        settings, folder, trouble = self._settings, self._data_dir.path, ""
        if settings.admin_certificate:
            try:
                self._show(Issued(_read(folder / settings.admin_certificate),
                                  _read(folder / (settings.admin_key or settings.admin_certificate))))
                self._is_sites = True
            except (ConfigError, *_UNUSABLE) as error:
                trouble = f"admin_certificate or admin_key: {error}"
        if not self._is_sites and signer is not None:
            try:
                self._show(self._own(signer))
            except (ConfigError, OSError, *_UNUSABLE) as error:
                trouble = trouble or f"none can be made for this host: {error}"
        if trouble and trouble != self._told:
            log.warning("the admin port goes on with the certificate that it has; %s", trouble)
        self._told = trouble

    def _own(self, signer: bytes) -> Issued:
        """The one on disk while it is good, since browsers remember it."""
        files, names = self._data_dir.certificates, _names(self._settings)
        key, authority = _read(files.key), _read(files.authority)
        with suppress(ConfigError, *_UNUSABLE):
            kept = _read(self._data_dir.admin_certificate)
            found = x509.load_pem_x509_certificate(kept)
            found.verify_directly_issued_by(x509.load_pem_x509_certificate(authority))
            if (found.public_key() == pem.load_pem_private_key(key, None).public_key()
                    and found.not_valid_before_utc < datetime.now(UTC) < found.not_valid_after_utc - RENEW_BEFORE
                    and set(names) <= set(found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)):
                return Issued(kept, key)
        made = sign_server(Issued(authority, signer), key, names)
        write_file(self._data_dir.admin_certificate, made, mode=0o644)
        return Issued(made, key)

    def _show(self, files: Issued) -> None:
        """ConfigError, and nothing is changed, if these are no certificate and its key."""
        if files == self._shown:
            return
        context, both = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), _as_pem(files)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols(["http/1.1"])
        try:
            with memory_file(both) as path:
                context.load_cert_chain(path)
        except OSError as error:
            raise ConfigError(f"OpenSSL does not take them ({error.strerror})") from None
        self.context, self._shown, self.end_s = context, files, expires_at(both).timestamp()


def _read(path: Path) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read(MAX_FILE_BYTES)
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from None


def _as_pem(files: Issued) -> bytes:
    """Certificate, chain and key as OpenSSL wants them, out of DER, or PEM in any order and encoding. ConfigError."""
    def is_der(data: bytes) -> bool:
        return data.startswith(b"\x30") and b"-----" not in data

    def text(data: bytes) -> bytes:
        return text_of_bytes(data, other="cp1252").encode()

    try:
        chain = ([x509.load_der_x509_certificate(files.certificate)] if is_der(files.certificate)
                 else x509.load_pem_x509_certificates(text(files.certificate)))
        key = (pem.load_der_private_key(files.key, None) if is_der(files.key)
               else pem.load_pem_private_key(text(files.key), None))
        chain.sort(key=lambda one: one.public_key() != key.public_key())
    except TypeError:
        raise ConfigError("the key is under a passphrase; take it off by openssl pkey -in FILE") from None
    except _UNUSABLE:
        raise ConfigError("they are no certificate and key in PEM or DER") from None
    if chain[0].public_key() != key.public_key():
        raise ConfigError("the key is not that of the certificate")
    return b"".join(one.public_bytes(pem.Encoding.PEM) for one in chain) + key.private_bytes(
        pem.Encoding.PEM, pem.PrivateFormat.PKCS8, pem.NoEncryption())


def _names(settings: Settings) -> list[x509.GeneralName]:
    """Whatever somebody may call this host."""
    hosts = [settings.advertise, urlsplit(settings.admin_url).hostname, settings.admin_listen, socket.gethostname(),
             "localhost", *(ip.ip if isinstance(ip.ip, str) else ip.ip[0]
                            for adapter in ifaddr.get_adapters() for ip in adapter.ips)]
    names: list[x509.GeneralName] = []
    for host in dict.fromkeys(filter(None, hosts)):
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            with suppress(UnicodeError):
                names.append(x509.DNSName(host.rstrip(".").encode("idna").decode()))
        else:
            if not address.is_unspecified and not address.is_link_local:
                names.append(x509.IPAddress(address))
    return names
