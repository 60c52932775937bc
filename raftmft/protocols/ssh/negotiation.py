"""Logs the negotiations that fail, which asyncssh reports only to the client, and keeps SHA-1 out of key proofs."""

from __future__ import annotations

import inspect
from collections.abc import Sequence

import asyncssh
from asyncssh import kex_dh

from raftmft.protocols.ssh import mismatch
from raftmft.protocols.ssh.quirks import TolerantConnection

_NO_GROUP = "No DH group in requested size range"


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    for name in ("choose_server_host_key", "_choose_alg", "_send_disconnect"):
        assert callable(getattr(asyncssh.SSHServerConnection, name, None)), f"asyncssh has no {name}"
    source = inspect.getsource(asyncssh.connection)
    for line in ("self._server_host_keys = ", "self._client_kexinit = ", "alg in self._peer_host_key_algs"):
        assert line in source, f"asyncssh's connection has changed: {line}"
    assert _NO_GROUP in inspect.getsource(kex_dh), "asyncssh's group exchange has changed"


class NegotiatingConnection(TolerantConnection):
    """A connection that logs why a negotiation failed. `address` is the client's address, for log messages."""

    address = ""

    def choose_server_host_key(self, peer_host_key_algs: Sequence[bytes]) -> bool:
        """Selects the client's first host key algorithm for which a key exists. Returns False if there is none."""
        is_chosen = super().choose_server_host_key(peer_host_key_algs)
        if not is_chosen:
            self._log_mismatch()
        # Otherwise asyncssh proves an RSA key (hostkeys-prove-00@openssh.com) with SHA-1 if the client lists no other.
        self._peer_host_key_algs = [*peer_host_key_algs, b"rsa-sha2-512"]
        return is_chosen

    def _choose_alg(self, alg_type: str, local_algs: Sequence[bytes], remote_algs: Sequence[bytes]) -> bytes:
        try:
            return super()._choose_alg(alg_type, local_algs, remote_algs)
        except asyncssh.KeyExchangeFailed:
            self._log_mismatch()
            raise

    def _send_disconnect(self, code: int, reason: str, lang: str) -> None:
        if reason == _NO_GROUP:
            mismatch.log_small_group(self.address, self.get_extra_info("client_version"))
        super()._send_disconnect(code, reason, lang)

    def _log_mismatch(self) -> None:
        mismatch.log_mismatch(
            self.address,
            self.get_extra_info("client_version"),
            self._client_kexinit,
            {pair.key_algorithm.decode() for pair in self._server_host_keys.values()},
            [name.decode() for name in self.signature_algorithms],
        )

    @property
    def signature_algorithms(self) -> frozenset[bytes]:
        """The algorithms with which users may sign."""
        return frozenset(self._options.pubkey_signature_algs)
