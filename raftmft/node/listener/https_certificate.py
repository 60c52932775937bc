"""The certificate for HTTPS and FTPS: the host's own, else that of ACME (features/acme/), else the cluster's
(cluster/https_certificates.py).

TLS ends at the member that serves a connection, which may not be the one that the client dialed. The client must accept
the certificate all the same. Each certificate therefore has an *audience*, a hash of its names and its root CA, and
connections are relayed only between members with the same audience. The cluster's certificate contains the hosts of all
members, of `https.public_url` and of `ftp.public_address`, and the setting `certificate_names`. All members that use it
and agree on that setting have the same audience.

A problem is logged once and the port keeps its current certificate, so that a failed renewal stops no transfer.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from blake3 import blake3
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.hashes import SHA256

from raftmft.cluster.certificates import IssuedCertificate, SealBroken
from raftmft.cluster.https_certificates import Template, https_authority, issue_https, period_start
from raftmft.core.acme.state import CERTIFICATE_KEY, AcmeState
from raftmft.core.settings import ClusterSettings
from raftmft.core.validity import Validity
from raftmft.errors import ConfigError, RaftmftError
from raftmft.immutable import immutable
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.host.tls_files import UNUSABLE, alternative_names, as_pem, read_pair, server_context
from raftmft.node.keys.vault import Sealer

log = logging.getLogger(__name__)

LOOPBACK = ("localhost", "127.0.0.1", "::1")
AUDIENCE_BYTES = 4

# The sources of a certificate, in the order of precedence.
SITE = "site"
ACME = "acme"
CLUSTER = "cluster"

UNREADABLE = (RaftmftError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, *UNUSABLE)


@immutable
class ServedCertificate:
    """A usable certificate. `chain_and_key` is PEM, and `begin_s` and `end_s` are Unix times."""

    chain_and_key: bytes
    names: tuple[str, ...]
    audience: int
    begin_s: float
    end_s: float
    source: str
    short_fingerprint: int
    rsa: ServedCertificate | None = None
    """The site's second certificate. `audience` and `short_fingerprint` then stand for both."""

    def __repr__(self) -> str:
        return f"Certificate(names={self.names})"

    @property
    def is_from_site(self) -> bool:
        """Whether the site has chosen its names and its CA, with files or with ACME."""
        return self.source != CLUSTER

    @property
    def is_valid(self) -> bool:
        """Whether the current time is within its validity period."""
        return self.begin_s <= time.time() < self.end_s

    @property
    def validity(self) -> Validity:
        """The period in which it is valid."""
        return Validity.from_seconds(self.begin_s, self.end_s)

    def covers(self, host: str) -> bool:
        """Whether a client that dialed this host name or address would accept the certificate's names."""
        return host.lower() in self.names or f"*.{host.lower().partition('.')[2]}" in self.names


class CertificateSource:
    """Loads or issues the certificate. `problem` says why `current` is missing or is not the configured one."""

    def __init__(self, settings: Settings, data_dir: DataDir) -> None:
        self._settings = settings
        self._data_dir = data_dir
        self.current: ServedCertificate | None = None
        self.problem = ""
        self.is_acme_problem = False
        self._loaded: dict[str, tuple[IssuedCertificate, ServedCertificate]] = {}
        self._acme: IssuedCertificate | RaftmftError | None = None
        self.template: Template | None = None
        """That of the cluster's certificate, once it has been issued."""
        self._issued_for: tuple[list[str], datetime, bytes] | None = None

    def read_acme(self, settings: ClusterSettings, vault: Sealer) -> None:
        """Reads the ACME certificate for the next `refresh`. It must run in the event loop, which owns the state."""
        try:
            self._acme = acme_certificate(settings, vault)
        except RaftmftError as error:
            self._acme = error

    def refresh(self, hosts: Iterable[str], cluster_authority: IssuedCertificate | None) -> None:
        """Brings `current` up to date. `hosts` are those that the cluster's certificate must contain.

        It reads files, and may run in a thread.
        """
        problem = ""
        is_acme_problem = False
        if self._settings.https_certificate:
            problem = _attempt("https_certificate or https_key", self._load)
        if self._settings.https_rsa_certificate and self._source == SITE:
            failure = _attempt("https_rsa_certificate or https_rsa_key", self._load_rsa)
            problem = problem or failure
        if self._acme is not None and self._source != SITE:
            failure = _attempt("the ACME certificate", self._load_acme)
            is_acme_problem = bool(failure and not problem)
            problem = problem or failure
        is_needed = self._source == CLUSTER or (self._source == ACME and self._acme is None)
        if cluster_authority is not None and is_needed:
            failure = _attempt("cannot issue a certificate", lambda: self._issue(hosts, cluster_authority))
            problem = problem or failure
        if problem and problem != self.problem:
            log.warning(
                "the %s port keeps its current certificate; %s",
                "HTTPS" if self._settings.https_port else "FTPS",
                problem,
            )
        self.problem = problem
        self.is_acme_problem = is_acme_problem

    @property
    def _source(self) -> str:
        return self.current.source if self.current else CLUSTER

    def _read(self, certificate: str, key: str) -> ServedCertificate:
        return self._parse(certificate, read_pair(self._data_dir.path, certificate, key), SITE)

    def _parse(self, path: str, files: IssuedCertificate, source: str) -> ServedCertificate:
        if path not in self._loaded or files != self._loaded[path][0]:
            self._loaded[path] = files, usable(files, source)
        return self._loaded[path][1]

    def _load_acme(self) -> None:
        if not isinstance(self._acme, IssuedCertificate):
            raise RaftmftError(str(self._acme))
        self.current = self._parse("", self._acme, ACME)
        self._issued_for = None

    def _load(self) -> None:
        main = self._read(self._settings.https_certificate, self._settings.https_key)
        self.current = _paired(main, self.current.rsa) if self.current and self.current.rsa else main

    def _load_rsa(self) -> None:
        _, main = self._loaded[self._settings.https_certificate]
        rsa = self._read(self._settings.https_rsa_certificate, self._settings.https_rsa_key)
        if not _has_rsa_key(rsa) or _has_rsa_key(main):
            raise ConfigError("it must have an RSA key, and https_certificate another type, such as ECDSA")
        self.current = _paired(main, rsa)

    def _issue(self, hosts: Iterable[str], cluster_authority: IssuedCertificate) -> None:
        names = sorted({host.lower().rstrip(".") for host in (*hosts, *LOOPBACK)})
        now = datetime.now(UTC)
        if (names, period_start(now), cluster_authority.certificate) != self._issued_for:
            template = Template(https_authority(cluster_authority), alternative_names(names), period_start(now))
            issued = issue_https(template)
            self.template = template
            self.current = _describe(issued.certificate + issued.key, CLUSTER)
            self._issued_for = names, period_start(now), cluster_authority.certificate


def acme_certificate(settings: ClusterSettings, vault: Sealer) -> IssuedCertificate | None:
    """Returns the chain and key that ACME has stored, if any. Raises KeyMissing or SealBroken."""
    if (stored := AcmeState.read(settings).certificate) is None:
        return None
    try:
        return IssuedCertificate(stored.chain.encode(), vault.open(CERTIFICATE_KEY, bytes.fromhex(stored.sealed_key)))
    except SealBroken:
        raise SealBroken("its key was lost in a restore; the cluster orders another one unless it is paused") from None


def usable(files: IssuedCertificate, source: str = ACME) -> ServedCertificate:
    """Returns the certificate if OpenSSL accepts it, so that no worker gets another. Raises one of UNREADABLE."""
    chain_and_key = as_pem(files)
    server_context(chain_and_key)
    return _describe(chain_and_key, source)


def _has_rsa_key(certificate: ServedCertificate) -> bool:
    return isinstance(x509.load_pem_x509_certificate(certificate.chain_and_key).public_key(), RSAPublicKey)


def _paired(main: ServedCertificate, rsa: ServedCertificate) -> ServedCertificate:
    def combined(*numbers: int) -> int:
        return int.from_bytes(blake3(repr(numbers).encode()).digest(AUDIENCE_BYTES)) or 1

    return replace(
        main,
        rsa=rsa,
        audience=combined(main.audience, rsa.audience),
        short_fingerprint=combined(main.short_fingerprint, rsa.short_fingerprint),
    )


def _attempt(what: str, action: Callable[[], None]) -> str:
    """Runs the action. Returns the reason why it failed, or ""."""
    try:
        action()
    except UNREADABLE as error:
        return f"{what}: {error}"
    return ""


def _describe(chain_and_key: bytes, source: str) -> ServedCertificate:
    chain = x509.load_pem_x509_certificates(chain_and_key)
    try:
        alternatives = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        raise ConfigError("the certificate has no subject alternative name, which browsers require") from None
    names = tuple(
        sorted({str(name.value).lower() for name in alternatives if isinstance(name, x509.DNSName | x509.IPAddress)})
    )
    audience = int.from_bytes(blake3(",".join(names).encode() + b"\0" + _root_of(chain)).digest(AUDIENCE_BYTES))
    fingerprint = int.from_bytes(chain[0].fingerprint(SHA256())[:AUDIENCE_BYTES])
    return ServedCertificate(
        chain_and_key,
        names,
        audience or 1,
        chain[0].not_valid_before_utc.timestamp(),
        chain[0].not_valid_after_utc.timestamp(),
        source,
        fingerprint or 1,
    )


def _root_of(chain: Sequence[x509.Certificate]) -> bytes:
    """Identifies what a client must trust to accept the chain, whether or not the chain includes its root.

    Public CAs alternate between intermediate certificates, so the issuer of the first certificate would be too strict.
    """
    intermediates = {one.subject: one for one in chain[1:] if one.subject != one.issuer}
    top = chain[0]
    while top.issuer in intermediates:
        top = intermediates.pop(top.issuer)
    key_ids = [
        extension.value.key_identifier
        for extension in top.extensions
        if isinstance(extension.value, x509.AuthorityKeyIdentifier) and extension.value.key_identifier
    ]
    if top.subject == top.issuer or not key_ids:
        return top.signature  # Only this very certificate is known to be accepted.
    return top.issuer.public_bytes() + key_ids[0]
