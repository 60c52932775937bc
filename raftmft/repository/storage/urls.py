"""Parses the URL of a backup location, including the spellings of restic and scp. Errors never repeat a password."""

from __future__ import annotations

import re
from functools import lru_cache
from urllib.parse import SplitResult, unquote, urlsplit

from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.outbound.buckets.azure_login import AUTHORITIES
from raftmft.outbound.buckets.bucket import DEFAULT_REGION, SSE_METHODS, Bucket, uses_kms
from raftmft.text.addresses import host_of
from raftmft.text.display import one_line

MAX_URL_CHARS = 900
BUCKET_OPTIONS = ("endpoint", "region", "addressing", "sse", "sse_kms_key_id")
"""The parameters of `bucket_of` after the URL."""
FORMS = (
    "give an absolute directory, s3://BUCKET/PREFIX, https://HOST/BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX or "
    "sftp://USER@HOST/PATH"
)
_AZURE_FORMS = "give azure://ACCOUNT/CONTAINER/PREFIX, or azure:https://HOST/ACCOUNT/CONTAINER/PREFIX for an emulator"
_AZURE_URL = re.compile(rf"(?i)azure:|https?://[^/]+\.({'|'.join(map(re.escape, AUTHORITIES))})(:\d+)?([/?]|$)")
_AZURE_ROUTES = "(?:-secondary|-microsoftrouting|-internetrouting|-dualstack|-ipv6)*"
"""These follow the account's name in the names of its further endpoints."""
_AZURE_HOST = re.compile(rf"(?P<account>[a-z0-9]+){_AZURE_ROUTES}(\.[a-z0-9]+)?\.(?P<service>blob|dfs)\..+")
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,253}[A-Za-z0-9]")
_DNS_LABEL = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")
_REGION = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_KMS_KEY = re.compile(r"[!-~]{1,2048}")
_AWS_HOST = re.compile(
    r"(?:(?P<bucket>.+)\.)?(?P<service>s3(?:-fips)?(?:\.dualstack)?"
    r"(?:[.-](?P<region>[a-z]+(?:-[a-z]+)+-\d+))?(?:\.vpce)?\.amazonaws\.com(?:\.cn)?)"
)
_SCP = re.compile(r"(?:sftp:)?(?P<login>[^/@]+@(?:\[[^\]/]+\]|[^:/\[]+)):(?P<path>.*)")


@immutable
class SftpUrl:
    """A directory on an SFTP server. A relative `path` starts at the user's home."""

    user: str
    host: str
    port: int
    path: str


def kind_of(url: str) -> str:
    """Returns "directory", "s3", "azure" or "sftp". Raises ConfigError."""
    if len(url) > MAX_URL_CHARS or one_line(url) != url or re.search(r"[\ud800-\udfff]", url):
        raise ConfigError(f"the location is too long or contains invalid characters; {FORMS}")
    scheme = url.partition(":")[0].lower() if ":" in url else ""
    if url.startswith("/") or scheme == "file":
        return "directory"
    if _AZURE_URL.match(url):
        return "azure"
    if scheme in ("s3", "http", "https"):
        return "s3"
    if scheme in ("sftp", "ssh") or _SCP.fullmatch(url):
        return "sftp"
    raise ConfigError(f"this kind of location is not supported; {FORMS}")


def directory_of(url: str) -> str:
    """Returns the absolute path of a directory location. Raises ConfigError."""
    if url.startswith("/"):
        return url.rstrip("/") or "/"
    if not (match := re.fullmatch(r"(?i:file):(?://(?:localhost)?)?(/[^/].*)", url)):
        raise ConfigError("a file: location needs an absolute path, like file:///mnt/backup")
    return _decoded(match[1]).rstrip("/")


def bucket_of(
    url: str, endpoint: str = "", region: str = "", addressing: str = "", sse: str = "", sse_kms_key_id: str = ""
) -> Bucket:
    """Parses an S3 location. Without a host in `url` or `endpoint`, the bucket is at AWS. Raises ConfigError."""
    if region and not _REGION.fullmatch(region):
        raise ConfigError("--s3-region must be a name like eu-central-1")
    if addressing not in ("", "path", "virtual"):
        raise ConfigError("--s3-addressing must be path or virtual")
    _check_encryption(sse, sse_kms_key_id)
    if names_host(url):
        if endpoint:
            raise ConfigError("the location already names a host; omit --s3-endpoint, or give s3://BUCKET/PREFIX")
        parts = _web_url(re.sub(r"(?i)^s3:(//)?", "", url))
        path = _decoded(parts.path)
    else:
        domain = "amazonaws.com.cn" if region.startswith("cn-") else "amazonaws.com"
        parts = _web_url(endpoint or f"s3.{region or DEFAULT_REGION}.{domain}")
        if parts.path.strip("/"):
            raise ConfigError("--s3-endpoint must have no path, like https://s3.example.com:9000")
        path = re.sub(r"(?i)^s3:", "", url)
    host = _host(parts)
    steps = [step for step in path.split("/") if step]
    aws = _AWS_HOST.fullmatch(host)
    if aws and aws["bucket"] and ".vpce." not in host and not endpoint:
        host = aws["service"]
        steps.insert(0, aws["bucket"])
    if not steps or not _BUCKET.fullmatch(steps[0]):
        raise ConfigError(
            "the location has no valid bucket name; give s3://BUCKET/PREFIX or https://HOST/BUCKET/PREFIX"
        )
    name, *prefix = steps
    if {".", ".."} & set(prefix):
        raise ConfigError("the prefix in the bucket must not contain . or ..")
    is_virtual = addressing == "virtual" or (not addressing and bool(aws and _DNS_LABEL.fullmatch(name)))
    if is_virtual and re.fullmatch(r"[\d.]+|.*:.*", host):
        raise ConfigError("--s3-addressing virtual needs a host name, not an IP address")
    is_tls = parts.scheme == "https"
    return Bucket(
        is_tls,
        f"{name}.{host}" if is_virtual else host,
        parts.port or (443 if is_tls else 80),
        name,
        "".join(f"{step}/" for step in prefix),
        region or (aws and aws["region"]) or DEFAULT_REGION,
        is_virtual,
        sse,
        sse_kms_key_id,
    )


def container_of(url: str) -> Bucket:
    """Parses an Azure location. The account is the first name of a host like Azure's, or else of the path.

    Raises ConfigError.
    """
    if "?" in url or "@" in url.partition("//")[2].partition("/")[0]:
        raise ConfigError("the location must not contain a SAS or a key; give it with --azure-secret-file")
    text = re.sub(rf"(?i)^azure://([a-z0-9]+{_AZURE_ROUTES})(?=/|$)", r"https://\1.blob.core.windows.net", url)
    parts = _split(re.sub(r"(?i)^azure:(?=http)", "", re.sub(r"(?i)^azure://", "https://", text)))
    if parts.scheme not in ("http", "https"):
        raise ConfigError(f"the location is not valid; {_AZURE_FORMS}")
    host = _host(parts)
    steps = [step for step in _decoded(parts.path).split("/") if step]
    if named := _AZURE_HOST.fullmatch(host):
        host = f"{host[: named.start('service')]}blob{host[named.end('service') :]}"  # it also serves a Data Lake
        steps.insert(0, named["account"])
    if len(steps) < 2 or not re.fullmatch(r"[a-z0-9]+/[\w$.-]+", "/".join(steps[:2]), re.ASCII):
        raise ConfigError(f"the location has no valid account and container; {_AZURE_FORMS}")
    account, name, *prefix = steps
    if any(step.endswith(".") or "\\" in step for step in steps):
        raise ConfigError("the prefix in the container must have no backslash, and no name that ends with a dot")
    is_tls = parts.scheme == "https"
    port = parts.port or (443 if is_tls else 80)
    return Bucket(is_tls, host, port, name, "".join(f"{step}/" for step in prefix), "", bool(named), account=account)


def _check_encryption(sse: str, kms_key_id: str) -> None:
    if sse not in ("", *SSE_METHODS):
        raise ConfigError(f"--s3-sse must be one of {', '.join(SSE_METHODS)}")
    if kms_key_id and not uses_kms(sse):
        raise ConfigError("--s3-sse-kms-key-id needs --s3-sse aws:kms; give both, or omit the key")
    if kms_key_id and not _KMS_KEY.fullmatch(kms_key_id):
        raise ConfigError("--s3-sse-kms-key-id must be the ID, ARN or alias of a KMS key, without spaces")


def names_host(url: str) -> bool:
    """Returns whether an S3 location starts with a host, and not with a bucket."""
    if not url.lower().startswith("s3:"):
        return True
    first = url[3:].lstrip("/").partition("/")[0]
    if ":" in first or "@" in first or _AWS_HOST.fullmatch(first):
        return True
    return not url.startswith("//", 3) and ("." in first or first == "localhost")


@lru_cache(1024)
def server_of(url: str, default_port: int = 22, scheme: str = "sftp") -> SftpUrl:
    """Parses an SFTP location. The path is absolute unless it starts with /~/. Raises ConfigError."""
    if scp := _SCP.fullmatch(url):
        parts = _split(f"sftp://{scp['login']}")
        path = scp["path"]
        if re.match(r"\d+(/|$)", path):
            raise ConfigError("to give a port, write the location as sftp://USER@HOST:PORT/PATH")
    else:
        parts = _split(url)
        path = _decoded(parts.path)
    if parts.password is not None:
        raise ConfigError("the location must not contain a password; give it with --sftp-password-file")
    if not parts.username:
        raise ConfigError(f"the location has no user; give {scheme}://USER@HOST/PATH")
    steps = [step for step in path.split("/") if step not in ("", ".")]
    is_absolute = path.startswith("/") and steps[:1] != ["~"]
    path = "/" * is_absolute + "/".join(steps[1:] if steps[:1] == ["~"] else steps)
    return SftpUrl(_decoded(parts.username), _host(parts), parts.port or default_port, path or ".")


def _decoded(text: str) -> str:
    if one_line(plain := unquote(text)) != plain:
        raise ConfigError(f"the location contains an encoded control character; {FORMS}")
    return plain


def _web_url(text: str) -> SplitResult:
    parts = _split(text if "://" in text else f"https://{text}")
    if "@" in parts.netloc:
        raise ConfigError("the location must not contain keys; give them with --s3-credentials-file")
    if parts.scheme not in ("http", "https"):
        raise ConfigError("the address of an S3 service must start with https:// or http://")
    return parts


def _split(url: str) -> SplitResult:
    try:
        parts = urlsplit(url)
        if parts.port != 0 and not parts.query and not parts.fragment:
            return parts
    except ValueError:
        pass
    raise ConfigError(f"the location has an invalid host or port, or contains ? or #; {FORMS}")


def _host(parts: SplitResult) -> str:
    if not parts.hostname:
        raise ConfigError(f"the location has no host; {FORMS}")
    return host_of(parts.hostname)
