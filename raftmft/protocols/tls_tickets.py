"""Two functions of OpenSSL that the module `ssl` does not expose: the lifetime of sessions, and additional tickets.

They are called through ctypes, in the library that `ssl` has loaded. CPython's `_SSLSocket` begins with pointers to its
socket, OpenSSL's connection and its context. The second is used only if the other two are found in their places. With
an interpreter that differs, or that hides OpenSSL's symbols, the functions of this module do nothing.
"""

from __future__ import annotations

import _ssl
import ctypes
import ssl
import sys
from functools import cache

DEFAULT_LIFETIME_S = 7200


def set_lifetime(context: ssl.SSLContext, lifetime_s: int) -> int:
    """Sets for how long the context's future sessions can be resumed. Returns the lifetime that applies."""
    tls = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
    if (library := openssl()) is None or (connection := connection_of(tls)) is None:
        return DEFAULT_LIFETIME_S
    library.SSL_CTX_set_timeout(library.SSL_get_SSL_CTX(connection), lifetime_s)
    return lifetime_s


def add_ticket(tls: ssl.SSLObject) -> None:
    """Makes the next write of an established TLS 1.3 connection begin with a new ticket."""
    if (library := openssl()) is not None and (connection := connection_of(tls)) is not None:
        library.SSL_new_session_ticket(connection)


@cache
def openssl() -> ctypes.PyDLL | None:
    """Returns the OpenSSL that `ssl` has loaded, or None if it cannot be reached."""
    if sys.implementation.name != "cpython":
        return None
    try:
        library = ctypes.PyDLL(getattr(_ssl, "__file__", None))
        library.OpenSSL_version_num.restype = ctypes.c_ulong
        library.SSL_get_SSL_CTX.argtypes = library.SSL_new_session_ticket.argtypes = (ctypes.c_void_p,)
        library.SSL_get_SSL_CTX.restype = ctypes.c_void_p
        library.SSL_CTX_set_timeout.argtypes = ctypes.c_void_p, ctypes.c_long
    except OSError, AttributeError:
        return None
    return library if library.OpenSSL_version_num() == ssl.OPENSSL_VERSION_NUMBER else None


def connection_of(tls: ssl.SSLObject) -> int | None:
    """Returns the address of OpenSSL's connection, or None if it cannot be found."""
    inner = getattr(tls, "_sslobj", None)
    pointers = ctypes.c_void_p * 3
    if type(inner).__basicsize__ < object.__basicsize__ + ctypes.sizeof(pointers):
        return None
    sock, connection, context = pointers.from_address(id(inner) + object.__basicsize__)
    return int(connection) if sock is None and connection and context == id(tls.context) else None
