"""UMAC-128 (RFC 4418) from the system's Nettle library, if it is installed.

OpenSSH's clients prefer UMAC to HMAC, and it takes the server less CPU time. asyncssh can negotiate it whenever it
finds Nettle, but its binding expands the key again for each packet and releases the GIL for each call.
"""

from __future__ import annotations

import ctypes

NAME = "umac-128-etm@openssh.com"
KEY_BYTES = TAG_BYTES = 16
_LIBRARY = "libnettle.so.8"
"""The file name fixes the binary interface, which is that of Nettle 3.6 to 3.10."""
_CONTEXT_BYTES = 4096
"""An upper bound for the size of `struct umac128_ctx`."""


def _load() -> ctypes.PyDLL | None:
    try:
        nettle = ctypes.PyDLL(_LIBRARY)
        pointer = ctypes.c_char_p
        size = ctypes.c_size_t
        nettle.nettle_umac128_set_key.argtypes = (pointer, pointer)
        for function in (nettle.nettle_umac128_set_nonce, nettle.nettle_umac128_update, nettle.nettle_umac128_digest):
            function.argtypes = (pointer, size, pointer)
            function.restype = None
    except OSError, AttributeError:
        return None
    return nettle


_NETTLE = _load()
IS_AVAILABLE = _NETTLE is not None


class Umac:
    """Computes tags with one key. Requires IS_AVAILABLE."""

    def __init__(self, key: bytes) -> None:
        assert _NETTLE is not None and len(key) == KEY_BYTES
        self._set_nonce = _NETTLE.nettle_umac128_set_nonce
        self._update = _NETTLE.nettle_umac128_update
        self._digest = _NETTLE.nettle_umac128_digest
        self._context = ctypes.create_string_buffer(_CONTEXT_BYTES)
        self._tag = ctypes.create_string_buffer(TAG_BYTES)
        _NETTLE.nettle_umac128_set_key(self._context, key)

    def tag(self, seq: int, header: bytes, body: bytes | memoryview) -> bytes:
        """Returns the tag of a packet. Its sequence number is the nonce (draft-miller-secsh-umac-01)."""
        context = self._context
        message = header + body
        self._set_nonce(context, 8, seq.to_bytes(8, "big"))
        self._update(context, len(message), message)
        self._digest(context, TAG_BYTES, self._tag)
        return self._tag.raw
