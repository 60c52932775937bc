"""Parses the URL of a connection, as backup locations are parsed. Errors never repeat the URL."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from raftmft.errors import ConfigError
from raftmft.outbound.buckets.azure_login import token_url_of
from raftmft.outbound.remote.endpoint import AS2, AZURE, DEFAULT_FILE_MODE, DIRECTORY, FTPS, S3, SFTP, Endpoint
from raftmft.repository.storage import urls
from raftmft.text.addresses import host_of

FORMS = (
    "give sftp://USER@HOST/PATH, ftps://USER@HOST/PATH, s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX or an "
    "absolute directory"
)
FTP_PORT = 21
IMPLICIT_TLS_PORT = 990
_WORDING = {
    urls.FORMS: FORMS,
    "the location": "the URL",
    "of location": "of URL",
    "--sftp-password-file": "--password-file",
}


def kind_of(url: str, as2_partner: str | None = None) -> str:
    """Returns SFTP, FTPS, S3, AZURE, DIRECTORY or AS2. Only with a partner is an HTTP URL AS2. Raises ValueError."""
    if url.lower().startswith("ftp:"):
        raise ValueError(
            "plain FTP sends passwords and files unencrypted and is not supported; write ftps:// if the "
            "server offers TLS, or ask its operator for FTPS or SFTP"
        )
    if re.match(r"(?i)(smb|cifs|nfs):|//|\\\\", url):
        raise ValueError("mount the share on the members' hosts, and give the mounted directory, like /mnt/nas/in")
    is_ftps = re.match(r"(?i)ftpe?s://", url)
    try:
        kind = urls.kind_of(f"sftp://{url[is_ftps.end() :]}" if is_ftps else url)
    except ConfigError as error:
        raise _reworded(error) from None
    if as2_partner and re.match(r"(?i)https?:", url):
        return AS2
    return FTPS if is_ftps else kind


def server_of(spec: Mapping[str, Any]) -> Endpoint:
    """Returns where a connection leads, without addresses, trust and secrets. Raises ValueError."""
    url = spec["url"]
    kind = kind_of(url, spec.get("as2_partner"))
    if kind == AS2:
        return web_server_of(url)
    if kind == DIRECTORY:
        return replace(directory_of(url), file_mode=int(spec.get("file_mode") or f"{DEFAULT_FILE_MODE:o}", 8))
    try:
        if kind in (S3, AZURE):
            return _bucket(kind, url, spec)
        is_implicit = bool(spec.get("implicit_tls"))
        server = urls.server_of(url, 22 if kind == SFTP else IMPLICIT_TLS_PORT if is_implicit else FTP_PORT, kind)
    except ConfigError as error:
        raise _reworded(error) from None
    is_explicit = url.lower().startswith("ftpes:")
    if is_explicit and is_implicit:
        raise ValueError("ftpes:// means explicit TLS; write ftps://, or omit --implicit-tls")
    return Endpoint(
        kind=kind,
        host=server.host,
        port=server.port,
        addresses=[],
        user=server.user,
        directory="" if server.path == "." else server.path,
        is_implicit_tls=kind == FTPS and not is_explicit and (is_implicit or server.port == IMPLICIT_TLS_PORT),
    )


def web_server_of(url: str) -> Endpoint:
    """Returns the endpoint of an AS2 server. Raises ValueError."""
    try:
        parts = urlsplit(url)
        user = unquote(parts.username or "")
        uses_tls = parts.scheme == "https"
        if not parts.hostname or parts.port == 0 or parts.fragment or ":" in user or not user.isprintable():
            raise ValueError
        host = host_of(parts.hostname)
    except ValueError, ConfigError:
        raise ValueError("the URL of an AS2 server must look like https://[USER@]HOST[:PORT]/PATH") from None
    if parts.password is not None:
        raise ValueError("the URL must not contain a password; give it with --password-file")
    target = quote((parts.path or "/") + (parts.query and f"?{parts.query}"), safe="%/:=&?+!$,;'@()*[]")
    return Endpoint(
        kind=AS2,
        host=host,
        port=parts.port or (443 if uses_tls else 80),
        addresses=[],
        user=user,
        directory=target,
        uses_tls=uses_tls,
    )


def directory_of(url: str) -> Endpoint:
    """Returns the endpoint of a mounted directory, without its root. Raises ValueError."""
    try:
        names = [name for name in urls.directory_of(url).split("/") if name not in ("", ".")]
    except ConfigError:
        names = []
    if not names or ".." in names:
        raise ValueError("give the directory as an absolute path without .., like /mnt/nas/in or file:///mnt/nas/in")
    return Endpoint(kind=DIRECTORY, host="", port=0, addresses=[], directory="/" + "/".join(names), uses_tls=False)


def _bucket(kind: str, url: str, spec: Mapping[str, Any]) -> Endpoint:
    options = (spec.get(f"s3_{name}", "") for name in urls.BUCKET_OPTIONS)
    bucket = urls.container_of(url) if kind == AZURE else urls.bucket_of(url, *options)
    client_id = spec.get("azure_client_id", "")
    return Endpoint(
        kind=kind,
        user=bucket.account,
        client_id=client_id,
        token_url=token_url_of(bucket, spec.get("azure_tenant", ""), client_id),
        host=bucket.host,
        port=bucket.port,
        addresses=[],
        directory=bucket.prefix.rstrip("/"),
        bucket=bucket.name,
        region=bucket.region,
        is_path_style=not bucket.is_virtual,
        uses_tls=bucket.is_tls,
        sse=bucket.sse,
        sse_kms_key_id=bucket.sse_kms_key_id,
    )


def _reworded(error: ConfigError) -> ValueError:
    text = str(error)
    for old, new in _WORDING.items():
        text = text.replace(old, new)
    return ValueError(text)
