"""Makes `requests` use the TLS settings of outbound/tls.py instead of those of urllib3, and bounds responses.

`requests` still decides which CAs are trusted: those of `verify`, of REQUESTS_CA_BUNDLE, or its own bundle.
"""

from __future__ import annotations

import functools
import io
import os
import socket
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import requests
from requests.adapters import HTTPAdapter
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from urllib3.connection import HTTPSConnection
from urllib3.exceptions import HTTPError

from raftmft.outbound import tls
from raftmft.outbound.optional_proxy import NO_PROXY, OptionalProxy
from raftmft.text.encodings import text_of_bytes

MAX_CONTEXTS = 4
_READ_BYTES = 64 << 10


def new_session(proxy: OptionalProxy = NO_PROXY) -> requests.Session:
    """Returns a session with our TLS settings. A request raises OSError if the CA file is unusable."""
    session = requests.Session()
    configure(session, proxy)
    return session


def configure(session: requests.Session, proxy: OptionalProxy = NO_PROXY) -> None:
    """Applies our TLS settings to a session that a library has made. A proxy in the environment has priority."""
    session.mount("https://", _Adapter(NO_PROXY if _environment_has_proxy() else proxy))


def _environment_has_proxy() -> bool:
    return any(value and name.lower() in ("https_proxy", "all_proxy") for name, value in os.environ.items())


def require_ok(response: requests.Response, **_: object) -> None:
    """A response hook that raises OSError unless the status is 200, so that no redirect is followed either."""
    if response.status_code != 200:
        response.close()
        raise OSError(f"HTTP status {response.status_code}")


def bounded_reader(max_bytes: int, limit_s: float) -> Callable[..., None]:
    """Returns a response hook that reads the body into memory, and raises OSError beyond either limit.

    `requests` itself limits only the time of each read. `max_bytes` applies after decompression.
    """

    def read(response: requests.Response, **_: object) -> None:
        deadline_s = time.monotonic() + limit_s
        body = bytearray()
        try:
            while piece := response.raw.read1(_READ_BYTES, decode_content=True):
                body += piece
                if len(body) > max_bytes:
                    raise OSError(f"the response is larger than {max_bytes} bytes")
                if time.monotonic() > deadline_s:
                    raise TimeoutError(f"the response took longer than {limit_s} s")
        except HTTPError as error:
            raise OSError(str(error)) from None
        finally:
            response.close()
        response.raw = io.BytesIO(body)

    return read


class _DialedConnection(HTTPSConnection):
    """Gets its socket from the dialer, in the same way as urllib3's own SOCKS support replaces it."""

    def __init__(self, *args: Any, through: OptionalProxy, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._through = through

    def _new_conn(self) -> socket.socket:
        return self._through.connect(self.host, self.port)


class _Adapter(HTTPAdapter):
    def __init__(self, proxy: OptionalProxy) -> None:
        super().__init__()
        self._proxy = proxy
        # Not shared between sessions: urllib3 loads a session's client certificate into the context.
        self._context = functools.lru_cache(MAX_CONTEXTS)(_context)
        self._ca_modified_ns = 0

    def send(self, request: requests.PreparedRequest, *args: Any, **kwargs: Any) -> requests.Response:
        """Drops contexts and pooled connections if the CA file has changed, since both would keep the old CAs."""
        location = kwargs.get("verify")
        if isinstance(location, str) and (modified_ns := os.stat(location).st_mtime_ns) != self._ca_modified_ns:
            self._ca_modified_ns = modified_ns
            self._context.cache_clear()
            self.close()
        return super().send(request, *args, **kwargs)

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        """Replaces the CA location that `requests` chose for the connection pool by a context that trusts it."""
        super().cert_verify(conn, url, verify, cert)
        context = self._context(conn.ca_cert_dir or conn.ca_certs or DEFAULT_CA_BUNDLE_PATH)
        conn.ca_certs = conn.ca_cert_dir = None
        conn.conn_kw["ssl_context"] = context
        if not conn.proxy and conn.ConnectionCls is HTTPSConnection:  # the environment has chosen no proxy
            conn.ConnectionCls = _DialedConnection
            conn.conn_kw["through"] = self._proxy
        if conn.proxy and conn.proxy_config:
            conn.conn_kw["proxy_config"] = conn.proxy_config._replace(ssl_context=context)


def _context(location: str) -> ssl.SSLContext:
    context = tls.untrusting_context()
    # As in urllib3's own contexts.
    context.hostname_checks_common_name = False
    context.post_handshake_auth = True
    if os.path.isdir(location):
        context.load_verify_locations(capath=location)
        return context
    data = Path(location).read_bytes()
    if b"-----BEGIN TRUSTED CERTIFICATE-----" in data:  # OpenSSL reads this format only from files
        context.load_verify_locations(cafile=location)
        return context
    try:
        tls.trust(context, text_of_bytes(data))
    except ValueError as error:
        raise OSError(f"the CA file {location} is unusable: {error}") from None
    return context
