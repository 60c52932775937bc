"""Finds the links of a restored state that were revoked or used up later."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core import commands as c
from raftmft.node.config.saved_state import ACTOR, Revocation, SavedState


def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    """Yields the links that have not expired anyway, and the recipients who were withdrawn."""
    is_usable = "(max_downloads = 0 OR downloads < max_downloads)"
    later = new.by_key(f"SELECT token_hash, {is_usable} FROM share_links")
    for link, token_hash, owner in old.rows(
        f"SELECT id, token_hash, name FROM share_links JOIN users USING (uid) WHERE {is_usable} AND expires_ms > ? "
        "ORDER BY id",
        now_ms,
    ):
        if not later.get(token_hash):
            yield Revocation(
                "link",
                f"{link} of {owner}",
                "used up" if token_hash in later else "revoked",
                "revoke it",
                (c.ShareLinkRevoke(link, actor=ACTOR),),
            )
    # A recipient who was withdrawn and added again has another token.
    valid = new.by_key(
        "SELECT link || ' ' || email, iif(is_withdrawn, '', token_hash) FROM link_recipients "
        "WHERE link IN (SELECT id FROM share_links)"
    )
    for link, email, token_hash in old.rows(
        "SELECT link, email, token_hash FROM link_recipients WHERE NOT is_withdrawn ORDER BY link, email"
    ):
        if valid.get(f"{link} {email}", token_hash) != token_hash:
            yield Revocation(
                "link",
                f"{link} for {email}",
                "withdrawn",
                "withdraw it",
                (c.ShareLinkWithdraw(link, email, actor=ACTOR),),
            )
