"""Parses and formats hosts and ports as `host:port`, with IPv6 addresses in brackets. Names are never resolved."""

from __future__ import annotations

import ipaddress
import re
from urllib.parse import urlsplit

from raftmft.errors import ConfigError

MAX_HOST_CHARS = 253
_NAME = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)(\.(?!-)[A-Za-z0-9_-]{1,63}(?<!-))*\.?")


def is_ipv6(host: str) -> bool:
    """Returns whether the host is an IPv6 address without brackets."""
    try:
        return ipaddress.ip_address(host).version == 6
    except ValueError:
        return False


def without_brackets(host: str) -> str:
    """Removes the brackets in which URLs have an IPv6 address."""
    return host[1:-1] if host.startswith("[") and host.endswith("]") else host


def host_of(text: str, *, wanted: str = "this host's own address") -> str:
    """Returns a host that other nodes can connect to: a DNS name or an IP address without brackets.

    Raises ConfigError for anything else, including unspecified and multicast addresses, for which it suggests
    `wanted`.
    """
    bare = without_brackets(text)
    try:
        address = ipaddress.ip_address(bare)
    except ValueError:
        if bare != text or len(text) > MAX_HOST_CHARS or not _NAME.fullmatch(text) or re.fullmatch(r"[\d.]+", text):
            raise ConfigError(f"{_shown(text)} is no host: give an IP address or a DNS name, without a port") from None
        return text
    if address.is_unspecified or address.is_multicast:
        raise ConfigError(f"{bare} is no address that other hosts could dial: give {wanted}")
    return str(address)


def address_of(text: str) -> tuple[str, int]:
    """Parses `host:port` or `[IPv6]:port` into (host, port). Raises ConfigError."""
    host, colon, port = text.rpartition(":")
    if (
        not colon
        or not re.fullmatch(r"[0-9]{1,5}", port)
        or not 1 <= int(port) <= 65535
        or (":" in host and not host.startswith("["))
    ):
        raise ConfigError(f"{_shown(text)} is no address: give HOST:PORT, for IPv6 [ADDRESS]:PORT")
    return host_of(host), int(port)


def hosts_of(text: str) -> tuple[str, ...]:
    """Parses a comma-separated list of `host` or `host:port` into distinct, normalized items. Raises ValueError."""

    def one(part: str) -> str:
        has_port = ":" in part.rpartition("]")[2] and not is_ipv6(part)
        host, port = address_of(part) if has_port else (host_of(part), 0)
        if "%" in host or host.startswith("::ffff:"):  # Python versions format these addresses differently
            raise ValueError(part)
        return address_text(host.rstrip("."), port) if port else host.rstrip(".")

    try:
        return tuple(dict.fromkeys(one(part.strip()).lower() for part in text.split(",") if part.strip()))
    except ConfigError as error:
        raise ValueError(str(error)) from None


def with_port(item: str, default: int) -> tuple[str, int]:
    """Returns the host and port of an item from `hosts_of`."""
    return address_of(item) if ":" in item and not is_ipv6(item) else (item, default)


def network_text(text: str) -> str:
    """Strips brackets, quotes and a port from an address or network, which may have been copied from a log.

    The result is not validated; `parse_network` does that.
    """
    text = re.sub(r"\s*/\s*", "/", text.strip().strip("\"'").strip())
    match = re.fullmatch(r"\[([0-9A-Fa-f:.]+)(/[0-9]+)?\](:[0-9]{1,5})?(/[0-9]+)?|([0-9.]+):[0-9]{1,5}", text)
    return text if match is None else match[5] or "".join(part or "" for part in (match[1], match[2], match[4]))


def networks_text(text: str) -> str:
    """Normalizes a list of addresses or networks, separated by commas, semicolons or spaces, to use commas.

    A leading "!", which excludes an item, is kept. Returns "" for an empty list.
    """
    parts = re.split(r"[,;\s]+", re.sub(r"\s*/\s*|(?<=!)\s+", lambda match: match[0].strip(), text))
    return ",".join("!" * part.startswith("!") + network_text(part.removeprefix("!")) for part in parts if part)


def address_text(host: str, port: int) -> str:
    """Formats a host and port in the form that `address_of` parses."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def https_url(host: str, port: int) -> str:
    """Returns the URL of an HTTPS port, without a slash at the end."""
    return f"https://{address_text(host, port)}".removesuffix(":443")


def https_origin_of(text: str) -> str:
    """Normalizes `https://HOST[:PORT][/]` to the form in which browsers send an origin. Raises ValueError."""
    scheme, _, rest = text.strip().removesuffix("/").partition("://")
    if scheme.lower() != "https" or "," in rest or not rest.strip() or not text.isascii():
        raise ValueError(text)
    (address,) = hosts_of(rest)
    return https_url(address, 443) if is_ipv6(address) else f"https://{address}".removesuffix(":443")


def is_web_address(text: str, *, has_path: bool = True) -> bool:
    """Returns whether the text is an http or https URL without credentials, a query or a fragment."""
    try:
        url = urlsplit(text)
        return (
            url.scheme in ("http", "https")
            and bool(url.hostname)
            and url.port != 0
            and not re.search(r"[\x00-\x20@?#\\]", text)
            and (has_path or url.path in ("", "/"))
        )
    except ValueError:
        return False


def web_address_of(text: str) -> str:
    """Returns the text if it is a web address that an HTTP header can carry. Raises ValueError."""
    if not (is_web_address(text) and text.isascii() and text.isprintable()):
        raise ValueError(text)
    return text


def _shown(text: str) -> str:
    return ascii(text[:64])


def is_private_way(url: str) -> bool:
    """Whether traffic to this URL is encrypted, or stays on this host."""
    scheme = urlsplit(url).scheme
    return scheme == "https" or (scheme == "http" and is_loopback_url(url))


def is_loopback_url(url: str) -> bool:
    """Whether the URL leads to the machine on which it is opened."""
    try:
        host = urlsplit(url).hostname or ""
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
