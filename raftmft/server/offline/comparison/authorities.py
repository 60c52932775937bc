"""Finds the revocations that do not belong to one user: administrators, tokens, trusted authorities and bans.

The rules of accounts.py apply. An administrator is only disabled, which can be undone, because a keeper is bound to the
password (core/retention/keepers.py). Each feature adds its own with `Feature.revocations`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from raftmft.core import commands as c
from raftmft.core.identity import brute_force
from raftmft.core.identity.access.fields import DIRECTORY, OPTION
from raftmft.core.options import FTP_CAS_KEY
from raftmft.core.retention.keepers import TOKEN
from raftmft.node.config.saved_state import ACTOR, Revocation, SavedState
from raftmft.server.offline.comparison.accounts import arranged
from raftmft.text import certificate_lists

_LOWER_ROLES = {"admin": ("operator", "viewer", "manager"), "operator": ("viewer", "manager")}
"""Neither of the roles viewer and manager includes the other."""


def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    """Yields what `new` has withdrawn from the restored state `old`. Anything that has expired anyway is omitted."""
    from raftmft.server.features import FEATURES  # It is slow to import, and most restores compare nothing.

    yield from _admins(old, new, now_ms)
    yield from _tokens(old, new)
    yield from _sign_ins(old, new, now_ms)
    yield from _providers(old, new)
    yield from _certificate_authorities(old, new)
    yield from _bans(old, new, now_ms)
    for feature in FEATURES:
        yield from feature.revocations(old, new, now_ms)


def _keepers(state: SavedState) -> set[str]:
    """Returns the keepers, if anything is protected."""
    return {
        name
        for (name,) in state.rows(
            "SELECT name FROM keepers WHERE EXISTS (SELECT 1 FROM policies WHERE holds OR write_once_s)"
        )
    }


def _admins(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    columns = "name, role, enabled, subject, password_hash, invitation"
    later = {row[0]: row[1:] for row in new.rows(f"SELECT {columns} FROM admins")}
    keepers = _keepers(old)
    for name, role, _, subject, password_hash, invitation, invited_until_ms in old.rows(
        f"SELECT {columns}, invited_until_ms FROM admins WHERE enabled ORDER BY name"
    ):
        new_role, is_enabled, new_subject, new_hash, new_invitation = later.get(name, (role, False, None, "", None))
        disable = c.AdminSet(name, enabled=False, actor=ACTOR)
        change = ""
        if new_subject != subject:
            change = "removed"
        elif not is_enabled:
            change = "disabled"
        elif password_hash and new_hash != password_hash:
            change = "password and second factor reset"
        elif new_role in _LOWER_ROLES.get(role, ()):
            yield Revocation(
                "admin", name, f"role lowered to {new_role}", "lower it", (c.AdminSet(name, new_role, actor=ACTOR),)
            )
        elif new_role != role and role not in _LOWER_ROLES.get(new_role, ()):
            change = f"role changed to {new_role}"
        if change:
            yield Revocation(
                "admin", name, change, "disable the account" + ", which is a keeper" * (name in keepers), (disable,)
            )
        elif invitation and invitation != new_invitation and invited_until_ms > now_ms:
            yield Revocation(
                "admin",
                name,
                "invitation used or replaced",
                "cancel it",
                (disable, c.AdminSet(name, enabled=True, actor=ACTOR)),
            )


def _tokens(old: SavedState, new: SavedState) -> Iterator[Revocation]:
    query = "SELECT token_hash, name FROM admin_tokens ORDER BY name"
    later = new.by_key(query)
    keepers = _keepers(old)
    for name in (name for token_hash, name in old.rows(query) if token_hash not in later):
        if TOKEN + name in keepers:  # Without it, there may never be two keepers again who can release a hold.
            yield Revocation("admin token", name, "revoked", "it is a keeper, so name other keepers, then revoke it")
        else:
            yield Revocation("admin token", name, "revoked", "revoke it", (c.AdminTokenRemove(name, ACTOR),))


def _sign_ins(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    for kind, tables, end, sign_out in (
        ("admin", "sign_ins", "until_ms", c.AdminSignOut),
        ("user", "user_sign_ins JOIN users USING (uid)", "idle_until_ms", c.UserSignOut),
    ):
        query = f"SELECT ticket, name FROM {tables}"
        later = new.by_key(query)
        for ticket, name in old.rows(f"{query} WHERE {end} > ? ORDER BY name", now_ms):
            if ticket not in later:
                yield Revocation(kind, name, "signed out of a browser", "end the sign-in", (sign_out(ticket),))


def _providers(old: SavedState, new: SavedState) -> Iterator[Revocation]:
    columns = "issuer, client_id, sealed_secret, scope, claim"
    query = f"SELECT {columns}, grants FROM provider"
    later = {(row[0], row[4]): json.loads(row[5]) for row in new.rows(query)}
    for issuer, client_id, secret, scope, claim, text in old.rows(query):
        had = json.loads(text)
        left = tuple(
            (value, role)
            for value, role in had
            if any(
                other == value and (new_role == role or role in _LOWER_ROLES.get(new_role, ()))
                for other, new_role in later.get((issuer, claim), ())
            )
        )
        if (issuer, claim) not in later:
            yield Revocation(
                "admin provider", issuer, "removed or replaced", "remove it", (c.ProviderSet(actor=ACTOR),)
            )
        elif len(left) < len(had):
            lost = ", ".join(f"{value}={role}" for value, role in had if (value, role) not in left)
            yield Revocation(
                "admin provider",
                issuer,
                f"{lost} withdrawn",
                "withdraw it",
                (c.ProviderSet(issuer, client_id, secret, scope, claim, left, ACTOR),),
            )
    query = "SELECT issuer, claim FROM user_provider"
    for issuer, _ in set(old.rows(query)) - set(new.rows(query)):
        yield Revocation("user provider", issuer, "removed or replaced", "remove it", (c.UserProviderSet(actor=ACTOR),))
    yield from _group_maps(old, new)
    for name in old.catalog.names(DIRECTORY):
        had, has = (state.catalog.terms(DIRECTORY, name) for state in (old, new))
        if not new.catalog.has(DIRECTORY, name):
            yield Revocation("LDAP directory", name, "removed", "remove it", (arranged("remove", DIRECTORY, name, {}),))
        elif changed := sorted(key for key in had.keys() | has.keys() if had.get(key) != has.get(key)):
            yield Revocation("LDAP directory", name, f"{', '.join(changed)} changed", "review its settings")


def _certificate_authorities(old: SavedState, new: SavedState) -> Iterator[Revocation]:
    query = "SELECT fingerprint, name FROM user_cas ORDER BY name"
    trusted = old.by_key(query)
    later = new.by_key(query)
    for fingerprint, name in trusted.items():
        if fingerprint not in later:
            yield Revocation("user CA", name, "removed", "remove it", (c.UserCaRemove(name, ACTOR),))
    query = "SELECT authority, what FROM revoked_proofs"
    for fingerprint, what in sorted(set(new.rows(query)) - set(old.rows(query))):
        if fingerprint in trusted and fingerprint in later:
            yield Revocation(
                "user CA",
                trusted[fingerprint],
                f"certificates with {what} revoked",
                "revoke them",
                (c.UserCaRevoke(trusted[fingerprint], what, actor=ACTOR),),
            )
    had = old.options.get(FTP_CAS_KEY)
    has = new.options.get(FTP_CAS_KEY)
    if removed := [certificate_lists.fingerprint_of(one) for one in had if one not in has]:
        left = certificate_lists.render(tuple(one for one in had if one in has))
        yield Revocation(
            OPTION,
            FTP_CAS_KEY,
            f"{', '.join(removed)} removed",
            "stop trusting it",
            (c.ConfigSet(FTP_CAS_KEY, left, ACTOR),),
        )


def _bans(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
    earlier = old.by_key("SELECT network, until_ms FROM bans")
    for network, until_ms, reason in new.rows(
        "SELECT network, until_ms, reason FROM bans WHERE actor <> ? AND (until_ms = 0 OR until_ms > ?) ORDER BY 1",
        brute_force.ACTOR,
        now_ms,
    ):
        if network not in earlier or (earlier[network] and not 0 < until_ms <= earlier[network]):
            yield Revocation("network", network, "banned", "ban it", (c.BanAdd(network, until_ms, reason, ACTOR),))


def _group_maps(old: SavedState, new: SavedState) -> Iterator[Revocation]:
    query = "SELECT issuer, client_id, sealed_secret, scope, claim, groups_claim, group_map FROM user_provider"
    later = {(row[0], row[4]): row[5:] for row in new.rows(query)}
    for issuer, client_id, secret, scope, claim, groups_claim, text in old.rows(query):
        new_claim, new_text = later.get((issuer, claim), (groups_claim, text))  # its removal is a revocation already
        had = set(json.loads(text))
        left = had.intersection(json.loads(new_text) if new_claim == groups_claim else ())
        if left != had:
            command = c.UserProviderSetWithGroups(
                issuer, client_id, secret, scope, claim, ACTOR, groups_claim, tuple(sorted(left))
            )
            lost = ", ".join(sorted(had - left))
            yield Revocation("user provider", issuer, f"{lost} withdrawn", "withdraw it", (command,))
