"""Measures how a test cluster refuses wrong credentials."""

from __future__ import annotations

import time
from typing import Any

import asyncssh


class Guesser(asyncssh.SSHClient):
    """Tries wrong passwords, or keys, until it is thrown out; notes how long each took, and all that it was told."""

    def __init__(self, keys: list[Any]) -> None:
        self.keys = list(keys)
        self.took = list[float]()
        self.told = list[Any]()
        self.begun = 0.0

    def connection_made(self, conn: Any) -> None:
        self.connection = conn

    def connection_lost(self, exc: Exception | None) -> None:
        self.told.append((type(exc).__name__, str(exc)))

    def _refused(self) -> None:
        now = time.perf_counter()
        if self.begun:
            self.took.append(now - self.begun)
        self.told.append(list(self.connection._auth_methods))
        self.begun = now

    def public_key_auth_requested(self) -> Any:
        if not self.keys:
            return None
        self._refused()
        return self.keys.pop()

    def password_auth_requested(self) -> str:
        self._refused()
        return "a wrong password"
