"""Saves the generation of an RSA key, about half a second, in tests that create the files of a cluster."""

from __future__ import annotations

import functools

import pytest

from raftmft.node.keys import sshkeys

_make_key = sshkeys.make_ssh_key
_make_key_once = functools.cache(_make_key)


@pytest.fixture(autouse=True)
def shared_rsa_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """All clusters of a module that imports this fixture have the same RSA host key. Their other keys are new."""
    monkeypatch.setattr(
        sshkeys, "make_ssh_key", lambda kind: _make_key_once(kind) if kind == sshkeys.RSA else _make_key(kind)
    )
