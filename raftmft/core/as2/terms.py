"""How an AS2 connection protects its messages, and which MDN it requests."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any

from raftmft.immutable import immutable

NONE = "none"
SYNC = "sync"
ASYNC = "async"
SIGNING = ("sha256", "sha384", "sha512", "sha1", NONE)
ENCRYPTION = ("aes256-cbc", "aes192-cbc", "aes128-cbc", "aes256-gcm", "aes128-gcm", "3des-cbc", NONE)
LEGACY = ("sha1", "3des-cbc")
MDN_MODES = (SYNC, ASYNC, NONE)
PASSWORD = "{{password}}"
"""In a header, it stands for the connection's password, which is stored encrypted."""


@immutable
class Terms:
    """The fields of a connection that begin with `as2_`. features/connections/model.py describes them."""

    partner: str = ""
    signing: str = SIGNING[0]
    encryption: str = ENCRYPTION[0]
    compress: bool = False
    oaep: bool = False
    base64: bool = False
    content_type: str = "application/octet-stream"
    subject: str = ""
    headers: Sequence[str] = ()
    mdn: str = SYNC
    unsigned_mdn: bool = False
    mdn_timeout_s: int = 0
    trust_duplicates: bool = False

    @classmethod
    def of(cls, spec: Mapping[str, Any]) -> Terms:
        """Returns the terms of a connection. `partner` is "" for any other kind than AS2."""
        return cls(**{name.removeprefix("as2_"): spec[name] for name in FIELDS if spec.get(name)})

    @property
    def wait_s(self) -> int:
        """How long the partner may take to return the MDN."""
        return self.mdn_timeout_s or (3600 if self.mdn == ASYNC else 300)

    @property
    def protection(self) -> str:
        """A text like "signed with sha256, not encrypted"."""
        layers = {"signed": self.signing, "encrypted": self.encryption}
        return (
            ", ".join(
                f"not {layer}" if algorithm == NONE else f"{layer} with {algorithm}"
                for layer, algorithm in layers.items()
            )
            + ", compressed" * self.compress
        )


FIELDS = tuple(f"as2_{field.name}" for field in fields(Terms))
