"""How a connection agrees on keys and signatures, where asyncssh's way is not OpenSSH's.

- An RSA key signs with SHA-256 or SHA-512, as was agreed on with this client. asyncssh notes that in the key, which all
  connections share: two that began at once could get each other's. Here each has its own.
- A server that proves a host key to clients (hostkeys-prove-00@openssh.com; OpenSSH's PROTOCOL, 2.5) signs with an RSA
  key as in the key exchange, else with SHA-512; asyncssh would take SHA-1.
- A client that sends its first key exchange packet on a guess (dropbear) takes the guess for wrong unless both sides
  prefer the same exchange *and* the same type of host key (RFC 4253, 7). asyncssh looks at neither list's begin.
"""

from __future__ import annotations

import copy
import inspect
from collections import OrderedDict
from collections.abc import Sequence

import asyncssh
from asyncssh.packet import SSHPacket

from raftmft.protocols.ssh import mismatch
from raftmft.protocols.ssh.quirks import TolerantConnection

RSA = b"ssh-rsa"
RSA_ALGORITHM = b"rsa-sha2-512"
_FOLLOWS_AT = -5
"""In a KEXINIT: first_kex_packet_follows, before four reserved bytes."""


def assert_patched_names() -> None:
    """AssertionError unless asyncssh still has every name that is overridden or read here."""
    connection = asyncssh.SSHServerConnection
    assert callable(getattr(connection, "choose_server_host_key", None)), "asyncssh has no choose_server_host_key"
    assert callable(getattr(connection, "_choose_alg", None)), "asyncssh has no _choose_alg"
    words = set(inspect.getsource(connection.__init__).split()) | set(
        inspect.getsource(asyncssh.connection.SSHConnection.__init__).split())
    assert {"self._server_host_keys", "self._all_server_host_keys", "self._server_host_key:", "self._client_kexinit",
            "self._server_host_key_algs", "self._kex_algs", "self._sig_algs", "self._ignore_first_kex"} <= words, (
        "asyncssh renamed its state")


class NegotiatingConnection(TolerantConnection):
    """The part of a connection that this module is about. `address` is the client's, for the log."""

    address = ""

    def choose_server_host_key(self, peer_host_key_algs: Sequence[bytes]) -> bool:
        """Takes the client's first host key algorithm that there is a key for. False if there is none."""
        chosen = next((name for name in peer_host_key_algs if name in self._server_host_keys), None)
        own = self._server_host_key_algs
        if chosen is None or not own:
            self._tell_mismatch()
            return False
        self._server_host_key = _signing_by(chosen, self._server_host_keys[chosen])
        rsa = chosen if chosen == RSA or chosen.startswith(b"rsa-") else RSA_ALGORITHM
        self._all_server_host_keys = OrderedDict(
            (data, _signing_by(rsa, pair) if pair.key_algorithm == RSA else pair)
            for data, pair in self._all_server_host_keys.items())
        self._ignore_first_kex = self._client_kexinit[_FOLLOWS_AT] != 0 and (
            _first_kex(self._client_kexinit) != self._kex_algs[0]
            or peer_host_key_algs[0] != own[0])
        return True

    def _choose_alg(self, alg_type: str, local_algs: Sequence[bytes], remote_algs: Sequence[bytes]) -> bytes:
        try:
            return super()._choose_alg(alg_type, local_algs, remote_algs)
        except asyncssh.KeyExchangeFailed:
            self._tell_mismatch()
            raise

    def _tell_mismatch(self) -> None:
        mismatch.tell(self.address, self.get_extra_info("client_version"), self._client_kexinit,
                      {pair.key_algorithm.decode() for pair in self._server_host_keys.values()},
                      [name.decode() for name in self._sig_algs])

    @property
    def signature_algorithms(self) -> frozenset[bytes]:
        """By which users may sign here: those that were offered (asyncssh itself would take any that it knows)."""
        return frozenset(self._sig_algs)


def _signing_by(algorithm: bytes, pair: asyncssh.SSHKeyPair) -> asyncssh.SSHKeyPair:
    own = copy.copy(pair)
    own.set_sig_algorithm(algorithm)
    return own


def _first_kex(kexinit: bytes) -> bytes:
    packet = SSHPacket(kexinit)
    packet.get_bytes(17)  # the message's number and a cookie
    return packet.get_namelist()[0]
