"""The sealed keys of the cluster's RSA certificate for HTTPS and FTPS (node/listener/rsa_certificate.py).

A key's *label* names the CA and the period that it is for, and is opaque here. The first key with a label wins. Several
are kept, because the members' clocks do not reach a new period at the same moment.
"""

from __future__ import annotations

import json

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.members.commands import RsaKeyAdd
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue

MAX_KEYS = 4
MAX_LABEL_CHARS = 64
MAX_SEALED_BYTES = 4096
RSA_KEYS = "rsa_keys"
RSA_MIGRATED_MS = "rsa_keys.migrated_ms"
"""The setting with the time at which an upgraded cluster reached level 14. Only versions 0.5.0 and 0.6.0 read it."""


def sealed_rsa_key(settings: ClusterSettings, label: str) -> bytes:
    """Returns the key with this label, or b""."""
    return bytes.fromhex(_stored(settings).get(label, ""))


def _stored(settings: ClusterSettings) -> dict[str, str]:
    return dict(json.loads(settings.get(RSA_KEYS, "[]")))


class RsaKeys:
    """Applies RsaKeyAdd."""

    def __init__(self, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {RsaKeyAdd: self.add}

    def add(self, command: RsaKeyAdd) -> NoValue:
        """Stores a key unless its label has one, and keeps the MAX_KEYS that were added last."""
        if not (0 < len(command.label) <= MAX_LABEL_CHARS and 0 < len(command.sealed_key) <= MAX_SEALED_BYTES):
            raise Refuse(
                Code.INVALID,
                f"an RSA key needs a label of 1 to {MAX_LABEL_CHARS} characters, and 1 to "
                f"{MAX_SEALED_BYTES} sealed bytes",
            )
        keys = _stored(self._settings)
        if command.label not in keys:
            keys[command.label] = command.sealed_key.hex()
            self._settings.put(RSA_KEYS, json.dumps(list(keys.items())[-MAX_KEYS:]))
            self._audit.admin(f"rsa key generated: {command.label}", member=command.member)
        return {}
