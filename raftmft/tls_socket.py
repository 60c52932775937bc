"""Keeps the failure of one TLS socket from breaking the other TLS connections of its thread.

OpenSSL 3.2 and later put a failed system call into the thread's error queue, and `ssl` does not remove it
(python/cpython#148594). Until the next handshake, every connection that has to wait for input then fails with that
error, even one that uses memory BIOs.
"""

from __future__ import annotations

import functools
import ssl
from collections.abc import Callable
from contextlib import suppress


def clear_tls_errors() -> None:
    """Empties this thread's error queue. `ssl` has no function for that, but does it when it refuses a cipher list."""
    with suppress(ssl.SSLError):
        _spare_context().set_ciphers("")


@functools.cache
def _spare_context() -> ssl.SSLContext:
    return ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)


def _clearing[**Arguments, Result](method: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    @functools.wraps(method)
    def call(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        try:
            return method(*args, **kwargs)
        except OSError:
            clear_tls_errors()
            raise

    return call


class TlsSocket(ssl.SSLSocket):
    """A blocking socket whose failures affect only itself. Make it the `sslsocket_class` of a context."""

    do_handshake = _clearing(ssl.SSLSocket.do_handshake)
    read = _clearing(ssl.SSLSocket.read)
    send = _clearing(ssl.SSLSocket.send)
    write = _clearing(ssl.SSLSocket.write)
    unwrap = _clearing(ssl.SSLSocket.unwrap)
