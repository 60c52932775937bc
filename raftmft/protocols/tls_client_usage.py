"""Lets a handshake finish although the client's certificate is not issued for client authentication.

The login then decides about that certificate, because only it knows the user. OpenSSL still checks the dates, the
strength of the keys, and that the client has the private key. Every other certificate is verified as usual.

OpenSSL's trust settings cannot do this. They override the usage only of a certificate that comes from the trust store,
and a chain never takes both the client's certificate and its issuer from there. The module `ssl` has no verification
callback, so this one is set through ctypes. Where tls_tickets.py cannot reach OpenSSL, such a handshake fails.
"""

from __future__ import annotations

import ctypes
import ssl
from functools import cache, partial

from raftmft.protocols.tls_tickets import connection_of, openssl

INVALID_PURPOSE = 26
_UNTRUSTED = (18, 19, 20, 21)
"""OpenSSL's errors for a chain that ends at a self-signed certificate or at an unknown issuer."""
_VERIFY_PEER = _PURPOSE_CLIENT = 1
_INT = ctypes.c_int
_POINTER = ctypes.c_void_p
_CALLBACK = ctypes.CFUNCTYPE(_INT, _INT, _POINTER)
_SIGNATURES = {
    "SSL_CTX_set_verify": (None, (_POINTER, _INT, _CALLBACK)),
    "SSL_get_verify_result": (ctypes.c_long, (_POINTER,)),
    "X509_STORE_CTX_get_error": (_INT, (_POINTER,)),
    "X509_STORE_CTX_get0_chain": (_POINTER, (_POINTER,)),
    "X509_check_purpose": (_INT, (_POINTER, _INT, _INT)),
    "OPENSSL_sk_num": (_INT, (_POINTER,)),
    "OPENSSL_sk_value": (_POINTER, (_POINTER, _INT)),
}


def is_available() -> bool:
    """Returns whether `defer_to_login` has any effect in this process."""
    return _binding() is not None


def defer_to_login(context: ssl.SSLContext) -> None:
    """Changes a context with CERT_OPTIONAL. Its clients' certificates are then trusted only if `is_verified`."""
    tls = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
    if (binding := _binding()) is not None and (connection := connection_of(tls)) is not None:
        library, callback = binding
        library.SSL_CTX_set_verify(library.SSL_get_SSL_CTX(connection), _VERIFY_PEER, callback)


def is_verified(tls: ssl.SSLObject) -> bool:
    """Returns whether the completed handshake has tolerated no error in the client's certificate."""
    if (binding := _binding()) is None:
        return True
    connection = connection_of(tls)
    return connection is not None and not binding[0].SSL_get_verify_result(connection)


@cache
def _binding() -> tuple[ctypes.PyDLL, object] | None:
    """Returns the library and the callback, which the cache keeps alive."""
    probe = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
    if (library := openssl()) is None or connection_of(probe) is None:
        return None
    try:
        for name, signature in _SIGNATURES.items():
            function = getattr(library, name)
            function.restype, function.argtypes = signature
        return library, _CALLBACK(partial(_may_continue, library))
    except AttributeError, MemoryError:  # a security policy may forbid the executable memory of a callback
        return None


def _may_continue(library: ctypes.PyDLL, is_valid: int, store: int) -> bool:
    """OpenSSL calls this for each error, and keeps the last one as the result of the verification."""
    try:
        return bool(is_valid) or _is_tolerated(library, store)
    except BaseException:  # ctypes would discard it and return an undefined value, which OpenSSL may read as success
        return False


def _is_tolerated(library: ctypes.PyDLL, store: int) -> bool:
    error: int = library.X509_STORE_CTX_get_error(store)
    if error not in _UNTRUSTED:
        return error == INVALID_PURPOSE
    chain = library.X509_STORE_CTX_get0_chain(store)
    return any(
        library.X509_check_purpose(library.OPENSSL_sk_value(chain, depth), _PURPOSE_CLIENT, depth > 0) == 0
        for depth in range(library.OPENSSL_sk_num(chain))
    )
