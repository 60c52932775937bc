"""Makes the negotiation of host keys and signatures behave like OpenSSH's where asyncssh differs.

- An RSA key signs with SHA-256 or SHA-512, as negotiated with each client. asyncssh stores that choice in the key
  object, which all connections share, so simultaneous connections could get each other's algorithm. Here, each
  connection has its own copy of the key.
- To prove an RSA host key (hostkeys-prove-00@openssh.com; OpenSSH's PROTOCOL, section 2.5), the server signs with the
  RSA algorithm of the key exchange, or with SHA-512 if that used another key. asyncssh would use SHA-1.
- A client may guess the algorithms and send its first key exchange packet early, as Dropbear does. The guess is wrong
  unless both sides prefer the same key exchange *and* the same host key type (RFC 4253, section 7). asyncssh does not
  compare the first entries of these lists.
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
"""The offset of first_kex_packet_follows in a KEXINIT. Four reserved bytes follow it."""


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this module relies on have changed."""
    connection = asyncssh.SSHServerConnection
    assert callable(getattr(connection, "choose_server_host_key", None)), "asyncssh has no choose_server_host_key"
    assert callable(getattr(connection, "_choose_alg", None)), "asyncssh has no _choose_alg"
    words = set(inspect.getsource(connection.__init__).split()) | set(
        inspect.getsource(asyncssh.connection.SSHConnection.__init__).split()
    )
    assert {
        "self._server_host_keys",
        "self._all_server_host_keys",
        "self._server_host_key:",
        "self._client_kexinit",
        "self._server_host_key_algs",
        "self._kex_algs",
        "self._sig_algs",
        "self._ignore_first_kex",
    } <= words, "asyncssh renamed its state"


class NegotiatingConnection(TolerantConnection):
    """A connection that negotiates like OpenSSH. `address` is the client's address, for log messages."""

    address = ""

    def choose_server_host_key(self, peer_host_key_algs: Sequence[bytes]) -> bool:
        """Selects the client's first host key algorithm for which a key exists. Returns False if there is none."""
        chosen = next((name for name in peer_host_key_algs if name in self._server_host_keys), None)
        own = self._server_host_key_algs
        if chosen is None or not own:
            self._log_mismatch()
            return False
        self._server_host_key = _signing_by(chosen, self._server_host_keys[chosen])
        rsa = chosen if chosen == RSA or chosen.startswith(b"rsa-") else RSA_ALGORITHM
        self._all_server_host_keys = OrderedDict(
            (data, _signing_by(rsa, pair) if pair.key_algorithm == RSA else pair)
            for data, pair in self._all_server_host_keys.items()
        )
        self._ignore_first_kex = self._client_kexinit[_FOLLOWS_AT] != 0 and (
            _first_kex(self._client_kexinit) != self._kex_algs[0] or peer_host_key_algs[0] != own[0]
        )
        return True

    def _choose_alg(self, alg_type: str, local_algs: Sequence[bytes], remote_algs: Sequence[bytes]) -> bytes:
        try:
            return super()._choose_alg(alg_type, local_algs, remote_algs)
        except asyncssh.KeyExchangeFailed:
            self._log_mismatch()
            raise

    def _log_mismatch(self) -> None:
        mismatch.log_mismatch(
            self.address,
            self.get_extra_info("client_version"),
            self._client_kexinit,
            {pair.key_algorithm.decode() for pair in self._server_host_keys.values()},
            [name.decode() for name in self._sig_algs],
        )

    @property
    def signature_algorithms(self) -> frozenset[bytes]:
        """The algorithms with which users may sign: only the offered ones, whereas asyncssh accepts all it knows."""
        return frozenset(self._sig_algs)


def _signing_by(algorithm: bytes, pair: asyncssh.SSHKeyPair) -> asyncssh.SSHKeyPair:
    own = copy.copy(pair)
    own.set_sig_algorithm(algorithm)
    return own


def _first_kex(kexinit: bytes) -> bytes:
    packet = SSHPacket(kexinit)
    packet.get_bytes(17)  # the message number and the cookie
    return packet.get_namelist()[0]
