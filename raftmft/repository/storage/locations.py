"""Describes where a repository is and how to log in, and opens the backend for it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from raftmft.errors import ConfigError
from raftmft.outbound.buckets import azure_login
from raftmft.outbound.buckets.bucket import Bucket
from raftmft.outbound.buckets.credentials import Credentials, Issue, Issuer, Principal, Renewing, words_of
from raftmft.outbound.dialer import Resolve
from raftmft.outbound.network import Pace, unpaced
from raftmft.outbound.sftp.pins import pins_in
from raftmft.repository.storage import urls
from raftmft.repository.storage.base import Storage
from raftmft.text.display import clipped

OPTIONS = {
    "directory": (),
    "s3": (*urls.BUCKET_OPTIONS, "ca", "credential_process"),
    "azure": ("tenant", "client_id", "ca"),
    "sftp": ("host_key", "ssh_rsa"),
}
SECRETS = {
    "directory": (),
    "s3": ("access_key", "secret_key", "session_token"),
    "azure": ("secret",),
    "sftp": ("key", "key_passphrase", "password"),
}
MAX_VALUE_CHARS = 512 << 10
_KIND_NAMES = {
    "directory": "a directory",
    "s3": "an S3 bucket",
    "azure": "an Azure container",
    "sftp": "an SFTP server",
}


@dataclass(frozen=True)
class StorageLocation:
    """A URL with the OPTIONS and SECRETS of its kind. `str()` is the URL, and `repr()` omits the secrets.

    `resolve` and `issue` are the defaults of `open_storage` in this process, and are never stored.
    """

    url: str
    options: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    resolve: Resolve | None = field(default=None, repr=False, compare=False)
    issue: Issue | None = field(default=None, repr=False, compare=False)

    def __str__(self) -> str:
        return self.url

    @property
    def kind(self) -> str:
        """One of "directory", "s3", "azure" and "sftp". Raises ConfigError."""
        return urls.kind_of(self.url)

    @property
    def endpoint(self) -> tuple[str, int] | None:
        """The host and port of the storage, or None for a directory. Raises ConfigError."""
        if self.kind == "directory":
            return None
        remote = urls.server_of(self.url) if self.kind == "sftp" else self.bucket()
        return remote.host, remote.port

    @property
    def issuer(self) -> Issuer | None:
        """What issues the expiring credentials of a checked location, if it needs any."""
        if client_id := self.options.get("client_id"):
            token_url = azure_login.token_url_of(self.bucket(), self.options["tenant"], client_id)
            return Principal(token_url, client_id, self.azure_secret, self.options.get("ca", ""))
        return self.options.get("credential_process") or None

    @property
    def azure_secret(self) -> str:
        """The account key, SAS or client secret of an Azure location. Raises ValueError."""
        return azure_login.secret_in(self.secrets["secret"], is_principal=bool(self.options.get("client_id")))

    def bucket(self) -> Bucket:
        """Returns the parts of an S3 or Azure location. Raises ConfigError."""
        if self.kind == "azure":
            return urls.container_of(self.url)
        return urls.bucket_of(self.url, *(self.options.get(name, "") for name in urls.BUCKET_OPTIONS))

    def check(self) -> None:
        """Raises ConfigError if anything is missing or malformed. It does not contact the location."""
        kind = self.kind
        for given, known in ((self.options, OPTIONS[kind]), (self.secrets, SECRETS[kind])):
            for name, value in given.items():
                if name not in known:
                    raise ConfigError(f"{clipped(name, 40)} does not apply to {_KIND_NAMES[kind]}; omit it")
                if len(value) > MAX_VALUE_CHARS:
                    raise ConfigError(f"{name} is longer than {MAX_VALUE_CHARS} characters; check the file")
        if kind == "directory":
            urls.directory_of(self.url)
        elif kind == "s3":
            self._check_ca()
            self._check_s3()
        elif kind == "azure":
            self._check_ca()
            self._check_azure()
        else:
            self._check_sftp()

    def _check_azure(self) -> None:
        try:
            azure_login.token_url_of(self.bucket(), self.options.get("tenant", ""), self.options.get("client_id", ""))
            if not self.secrets.get("secret") or not self.azure_secret:
                raise ValueError(f"{self} {azure_login.MISSING}")
        except ValueError as error:
            raise ConfigError(str(error)) from None

    def _check_s3(self) -> None:
        if command := self.options.get("credential_process"):
            if any(self.secrets.values()):
                raise ConfigError("give either keys or a credential process, not both")
            try:
                words_of(command)
            except ValueError as error:
                raise ConfigError(str(error)) from None
        elif not self.secrets.get("access_key") or not self.secrets.get("secret_key"):
            raise ConfigError(
                f"{self} needs an access key and a secret key; give --s3-credentials-file, or set "
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --s3-credential-process"
            )
        for name, value in self.secrets.items():
            if not re.fullmatch(r"[ -~]*" if name == "secret_key" else r"[!-~]*", value):
                raise ConfigError(f"the {name.replace('_', ' ')} contains an invalid character; copy it again")

    def _check_ca(self) -> None:
        bucket = self.bucket()
        if ca := self.options.get("ca"):
            from raftmft.outbound import tls

            if not bucket.is_tls:
                raise ConfigError(
                    f"a CA is given, but the connection does not use TLS; use https://, or omit --{self.kind}-ca-file"
                )
            try:
                tls.client_context(ca)
            except ValueError as error:
                raise ConfigError(f"--{self.kind}-ca-file: {error}") from None

    def _check_sftp(self) -> None:
        server = urls.server_of(self.url)
        if not pins_in(self.options.get("host_key", "")):
            raise ConfigError(
                f"{self} needs --sftp-host-key: the server's SHA256: fingerprint, or a file with its "
                f"public key from ssh-keyscan -p {server.port} {server.host}"
            )
        if self.options.get("ssh_rsa", "no") not in ("yes", "no"):
            raise ConfigError("ssh_rsa must be yes or no")
        key = self.secrets.get("key")
        if not key and not self.secrets.get("password"):
            raise ConfigError(f"{self} needs a login; give --sftp-key-file or --sftp-password-file")
        if key and "PRIVATE KEY-----" not in key:
            raise ConfigError(
                "--sftp-key-file is not a private key in OpenSSH or PEM format; give the file without .pub"
            )


def open_storage(
    location: StorageLocation, *, resolve: Resolve | None = None, pace: Pace | None = None, issue: Issue | None = None
) -> Storage:
    """Returns the backend of a location, which connects on first use. Raises ConfigError.

    It dials only the addresses that `resolve` returns; without it, DNS decides. `pace` is called in the thread that
    called `put` or `get`. Backends are imported here, because their libraries are slow to import. A location
    with an issuer needs `issue`.
    """
    location.check()
    if location.kind == "directory":
        from raftmft.repository.storage.directory import DirectoryStorage

        return DirectoryStorage(urls.directory_of(location.url), pace or unpaced)
    if location.kind != "sftp":
        return _open_bucket(location, resolve or location.resolve, pace or unpaced, issue or location.issue)
    return _open_sftp(location, resolve or location.resolve, pace or unpaced)


def _open_bucket(location: StorageLocation, resolve: Resolve | None, pace: Pace, issue: Issue | None) -> Storage:
    from raftmft.outbound.buckets.azure import BlobService
    from raftmft.outbound.buckets.s3 import S3Service
    from raftmft.repository.storage.bucket import BucketStorage

    is_azure = location.kind == "azure"
    credentials: Credentials | Renewing
    if location.issuer:
        assert issue is not None
        credentials = Renewing(location.issuer, issue)
    elif is_azure:
        credentials = azure_login.credentials_of(location.azure_secret)
    else:
        access_key, secret_key, token = (location.secrets.get(name, "") for name in SECRETS["s3"])
        credentials = Credentials(access_key, secret_key, token)
    service = BlobService if is_azure else S3Service
    ca = location.options.get("ca") or None
    return BucketStorage(service, location.url, location.bucket(), credentials, ca=ca, resolve=resolve, pace=pace)


def _open_sftp(location: StorageLocation, resolve: Resolve | None, pace: Pace) -> Storage:
    from raftmft.outbound.sftp.link import Login
    from raftmft.repository.storage.sftp import SftpStorage

    server = urls.server_of(location.url)
    secrets = location.secrets
    login = Login(
        addresses=[],
        port=server.port,
        pins=pins_in(location.options["host_key"]),
        user=server.user,
        password=secrets.get("password", ""),
        key=secrets.get("key", ""),
        passphrase=secrets.get("key_passphrase", ""),
        ssh_rsa=location.options.get("ssh_rsa") == "yes",
    )
    return SftpStorage(location.url, server, login, resolve=resolve, pace=pace)
