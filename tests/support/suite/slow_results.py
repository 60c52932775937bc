"""Computes three slow cryptographic results only once for a test process and its forks (forked.py), except in soaks.

- scrypt takes about half a second. Its result is reused for the same salt, passphrase and cost, so a repository or key
  export is still created with the real cost, and a process that is not a fork can open it.
- Generating an RSA key takes as long. New clusters therefore share their RSA host key, as the copies of a template do.
  Their other host keys are new, and so are the keys that a restore or a rotation generates.
- argon2 takes tens of milliseconds. A password that has matched a hash is not checked against it again. A wrong one is
  checked every time, so refusals take as long as in production.
"""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from argon2 import PasswordHasher
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from raftmft.cluster import keyexport
from raftmft.core.identity.credentials.host_keys import ECDSA, ED25519, RSA
from raftmft.node.keys import hashes
from raftmft.node.keys.sshkeys import SSHKey, make_ssh_key
from raftmft.repository import keys
from raftmft.server.offline import bootstrap

folder: Path | None = None
"""Has the results. It is None unless they are reused in this process."""


def reuse(results: Path) -> None:
    """Makes this process, and those that it forks, keep the results in a folder."""
    global folder
    folder = results
    keyexport.Scrypt = keys.Scrypt = _RememberingScrypt
    bootstrap.make_host_keys = _host_keys
    hashes.PasswordHasher = _RememberingHasher


class _RememberingScrypt:
    def __init__(self, salt: bytes, length: int, n: int, r: int, p: int) -> None:
        self._parameters = (salt, length, n, r, p)

    def derive(self, passphrase: bytes) -> bytes:
        name = hashlib.sha256(repr((self._parameters, passphrase)).encode()).hexdigest()
        return _remembered(name, lambda: Scrypt(*self._parameters).derive(passphrase))


class _RememberingHasher:
    def verify(self, stored: str, password: bytes) -> bool:
        def verify() -> bytes:
            PasswordHasher().verify(stored, password)  # raises unless it matches
            return b"matches"

        return bool(_remembered(hashlib.sha256(repr((stored, password)).encode()).hexdigest(), verify))


def _host_keys() -> tuple[SSHKey, ...]:
    def generate() -> bytes:
        private, line = make_ssh_key(RSA)
        return line.encode() + b"\0" + private

    line, _, private = _remembered("rsa", generate).partition(b"\0")
    return make_ssh_key(ED25519), make_ssh_key(ECDSA), (private, line.decode())


def _remembered(name: str, compute: Callable[[], bytes]) -> bytes:
    with suppress(OSError):
        return (folder / name).read_bytes()
    result = compute()
    with suppress(OSError):  # a fork may run as another user
        staged = folder / f"{name}.{os.getpid()}.{threading.get_ident()}"
        staged.write_bytes(result)
        staged.replace(folder / name)
    return result
