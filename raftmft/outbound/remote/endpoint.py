"""Describes a partner's server and how to log in. It imports no client library, so a node can use it."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmft.outbound.buckets.bucket import DEFAULT_REGION, Bucket
from raftmft.outbound.buckets.credentials import Issuer, Principal
from raftmft.outbound.network import STALL_LIMIT_S
from raftmft.outbound.remote.base import ConnectionStep

SFTP = "sftp"
FTPS = "ftps"
S3 = "s3"
AZURE = "azure"
DIRECTORY = "directory"
AS2 = "as2"
KINDS = (SFTP, FTPS, S3, AZURE, DIRECTORY)
BUCKETS = (S3, AZURE)
"""The kinds that store objects (outbound/buckets/store.py)."""
DEFAULT_FILE_MODE = 0o644


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """A connection with its secrets unsealed. A node sends it to a child process as a map (`dataclasses.asdict`).

    A client dials only `addresses`, which the node has resolved and checked. It uses `host` to verify certificates and
    to sign requests.
    """

    kind: str
    host: str
    port: int
    addresses: list[str]
    proxy: str = field(default="", repr=False)
    """See `dialer.DialRoute`. If it is set, `addresses` are those of the proxy."""
    directory: str = ""
    """Where relative paths begin. It is a key prefix in a bucket, and otherwise "" is the directory of the login.

    For AS2, it is the path and the query of the URL.
    """
    user: str = ""
    """In S3, the access key ID. In Azure, the storage account."""
    password: str = field(default="", repr=False)
    """In S3, the secret access key. In Azure, the account key, SAS or client secret."""
    key: str = field(default="", repr=False)
    """The private key: an SSH key, or the key of `client_certificate`."""
    passphrase: str = field(default="", repr=False)
    allows_legacy_algorithms: bool = False
    """See `outbound.sftp.algorithms` and `outbound.tls.allow_legacy`."""

    host_keys: list[str] = field(default_factory=list)
    """SFTP: the pinned host keys, as `outbound.sftp.pins.pins_in` returns them."""
    allows_ssh_rsa: bool = False

    ca: str = ""
    """TLS: the only trusted CAs in PEM format. Without this or `fingerprints`, the system's CAs are trusted."""
    fingerprints: list[str] = field(default_factory=list)
    """TLS: SHA-256 fingerprints in lowercase hex. If there are any, the server's certificate must have one."""
    client_certificate: str = ""
    is_implicit_tls: bool = False

    bucket: str = ""
    region: str = ""
    is_path_style: bool = True
    uses_tls: bool = True
    """Buckets and AS2: False for an http:// endpoint."""
    sse: str = ""
    """S3: the server-side encryption of new objects (see `outbound.buckets.bucket`)."""
    sse_kms_key_id: str = ""
    credential_process: str = ""
    """S3: instead of `user` and `password`, the command whose credentials the client requests from its node."""
    token_url: str = ""
    """Azure: where the node gets the tokens of the service principal `client_id`, if there is one."""
    client_id: str = ""

    root: str = ""
    """A mounted directory: the entry of the setting `directories` that contains it. The node has checked it."""
    file_mode: int = DEFAULT_FILE_MODE

    stall_limit_s: float = STALL_LIMIT_S
    peek_limit_s: float = 2.0
    """How long to wait for the first bytes of a server that may speak another protocol."""
    greeting_limit_s: float = 20.0
    """FTPS: some servers first look up the client's name in DNS."""

    @property
    def client_modules(self) -> list[str]:
        """What a fork server should load for this kind of server (child/fork_server.py)."""
        shared = ["sftp.login"] if self.kind == SFTP else ["tls"] * (self.uses_tls and self.trusts_system_cas)
        if self.kind in BUCKETS:
            shared.append("remote.bucket")
        return ["encodings.idna", *(f"raftmft.outbound.{module}" for module in (f"remote.{self.kind}", *shared))]

    @property
    def issuer(self) -> Issuer | None:
        """What the node gets expiring credentials from, if the endpoint needs any."""
        if self.client_id:
            return Principal(self.token_url, self.client_id, self.password, self.ca)
        return self.credential_process or None

    def as_bucket(self) -> Bucket:
        """Returns the whole bucket of one of the BUCKETS."""
        return Bucket(
            self.uses_tls,
            self.host,
            self.port,
            self.bucket,
            "",
            self.region or DEFAULT_REGION,
            not self.is_path_style,
            self.sse,
            self.sse_kms_key_id,
            self.user if self.kind == AZURE else "",
        )

    @property
    def steps(self) -> list[ConnectionStep]:
        """The steps of a test."""
        if self.kind == DIRECTORY:
            return [ConnectionStep.MOUNT, ConnectionStep.DIRECTORY, ConnectionStep.LIST]
        first = [
            ConnectionStep.RESOLVE,
            ConnectionStep.CONNECT,
            *((ConnectionStep.HANDSHAKE, ConnectionStep.VERIFY) if self.uses_tls else ()),
        ]
        if self.kind == AS2:
            return [*first, ConnectionStep.REQUEST, ConnectionStep.IDS, ConnectionStep.MDN, ConnectionStep.MESSAGE]
        return [*first, ConnectionStep.LOGIN, ConnectionStep.DIRECTORY, ConnectionStep.LIST]

    @property
    def trusts_system_cas(self) -> bool:
        """TLS: whether neither a CA nor a fingerprint is given."""
        return not self.ca and not self.fingerprints

    @property
    def place(self) -> list[object]:
        """Identifies the directory that the endpoint leads to. New secrets or trusted keys do not change it."""
        return [self.kind, self.host, self.port, "" if self.kind == S3 else self.user, self.bucket, self.directory]
