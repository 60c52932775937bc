"""Finds the AS2 identities and partners of a restored state that were changed or restricted later."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from raftmft.core import commands as c
from raftmft.core.as2.profiles import IDENTITY, PARTNER, ProfileStore
from raftmft.node.config.saved_state import ACTOR, Revocation, SavedState

_AS2_EXCEPTIONS = ("allow_unsigned", "allow_unencrypted", "allow_expired", "legacy_algorithms")


def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    """A removed partner loses its user and certificates instead, because restored connections may need it."""
    had, has = (ProfileStore(state.state, state.settings) for state in (old, new))
    for identity in filter(None, map(had.identity, had.names(IDENTITY))):
        if (successor := has.identity(identity.name)) is None or successor.certificates != identity.certificates:
            yield Revocation(
                "AS2 identity",
                identity.name,
                "certificates changed or removed",
                "check which one your partners use, and import or replace it",
            )
    for partner in filter(None, map(had.partner, had.names(PARTNER))):
        later = has.find(had.identity_of(partner).as2_id, partner.as2_id) or replace(partner, user="", certificates=())
        trusted = {(one.encoded, one.usage) for one in later.certificates}
        has_same_user = old.origins.get(partner.user) == new.origins.get(later.user)
        left = replace(
            partner,
            user=partner.user if has_same_user else "",
            certificates=tuple(one for one in partner.certificates if (one.encoded, one.usage) in trusted),
            **{flag: getattr(partner, flag) and getattr(later, flag) for flag in _AS2_EXCEPTIONS},
        )
        if lost := [
            key for key in ("user", "certificates", *_AS2_EXCEPTIONS) if getattr(left, key) != getattr(partner, key)
        ]:
            yield Revocation(
                "AS2 partner",
                partner.name,
                f"{', '.join(lost)} withdrawn",
                "withdraw the same",
                (c.As2ProfileSet(PARTNER, partner.name, left.spec(), c.ANY_VERSION, ACTOR),),
            )
