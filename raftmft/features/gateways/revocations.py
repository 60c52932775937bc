"""Finds the gateways of a restored state that were revoked or restricted later."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core import commands as c
from raftmft.node.config.saved_state import ACTOR, Revocation, SavedState


def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    """Each new token comes with a new certificate of the members, which therefore identifies an enrollment."""
    required, requires = (state.by_key("SELECT name, requires_session_reuse FROM gateways") for state in (old, new))
    later = new.by_key("SELECT member_certificate, certificate FROM gateways")
    for name, enrollment, certificate in old.rows(
        "SELECT name, member_certificate, certificate FROM gateways WHERE certificate <> x'' OR "
        "token_expires_ms > ? ORDER BY name",
        now_ms,
    ):
        if later.get(enrollment) != certificate:
            yield Revocation(
                "gateway",
                name,
                "token used" if enrollment in later else "revoked",
                "remove it",
                (c.GatewayRemove(name, ACTOR),),
            )
        elif requires.get(name) and not required.get(name):
            commands = (c.GatewayConfigure(name, True, None, ACTOR),) if name in required else ()
            yield Revocation("gateway", name, "session reuse required", "require it", commands)
