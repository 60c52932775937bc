"""Finds the accounts, credentials and invitations that expire. Those of disabled accounts are omitted."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raftmft.core.identity.access.fields import DIRECTORY, USER, moment_ms
from raftmft.features.accounts import password_expiry
from raftmft.node.api.attention import command_for
from raftmft.node.api.expiries import Expiry, ExpirySearch
from raftmft.node.config.view import ConfigView
from raftmft.text.certificate_lists import parts_of_id

ADMINISTRATOR = "administrator"
_ACCOUNTS = """SELECT name, json_extract(fields, '$.expires') AS until FROM terms CROSS JOIN users u USING (name)
    WHERE kind = 'user' AND until != ''"""
_CERTIFICATES = """SELECT name, json_extract(fields, '$.ftp_accepted_certificates') AS ids
    FROM terms CROSS JOIN users u USING (name) WHERE kind = 'user' AND ids != ''"""
_CREDENTIALS = """SELECT u.name, k.{label}, expires_ms, {added}, EXISTS (SELECT 1 FROM {table} n WHERE n.uid = k.uid AND
    n.{added} > k.{added} AND (n.expires_ms = 0 OR n.expires_ms > k.expires_ms))
    FROM {table} k JOIN users u USING (uid) WHERE expires_ms BETWEEN ? AND ?"""
_KINDS = (
    (
        "ssh-key",
        "SSH key",
        "user key add",
        "FILE",
        _CREDENTIALS.format(table="user_keys", label="fingerprint", added="added_ms"),
    ),
    (
        "api-key",
        "API key",
        "user api-key create",
        "NAME",
        _CREDENTIALS.format(table="api_keys", label="name", added="created_ms"),
    ),
)
_INVITATIONS = "SELECT name, abs(expires_ms) FROM password_tokens JOIN users u USING (uid) WHERE kind = 'invitation'"


async def find_all(search: ExpirySearch) -> None:
    """Adds the items of users, administrators and LDAP directories."""
    await find_of_users(search)
    await search.read(_of_administrators)
    await search.read_certificates(
        DIRECTORY,
        "directory set",
        "SELECT name, json_extract(fields, '$.ca_certificate') FROM terms WHERE kind = ?",
        DIRECTORY,
    )


async def find_of_users(search: ExpirySearch, user: str = "") -> None:
    """Adds the items of one user, by index, or of all."""
    await search.read(lambda view: _of_users(view, search, user))


def _of_users(view: ConfigView, search: ExpirySearch, user: str) -> Iterator[Expiry]:
    def rows(query: str, *values: object) -> list[Any]:
        if user:
            query = f"{query} AND u.name = ?"
            values = (*values, user)
        return view.rows(f"{query} AND enabled", *values)

    for name, until in rows(_ACCOUNTS):
        yield Expiry(
            "account",
            USER,
            name,
            "account",
            moment_ms(until),
            "Extend it, if it is still needed.",
            f"{command_for('user set', name)} --expires DATE",
        )
    for kind, noun, words, argument, query in _KINDS:
        for name, label, end_ms, added_ms, has_newer in rows(query, search.since_ms, search.until_ms):
            fix = "Check that the user has moved to the newer key." if has_newer else "Add a new key."
            yield Expiry(
                kind, USER, name, f"{noun} {label}", end_ms, fix, f"{command_for(words, name)} {argument}", added_ms
            )
    yield from password_expiry.expiries(view, search, user)
    for name, ids in rows(_CERTIFICATES):
        ends = dict(map(parts_of_id, ids.split(",")))
        for fingerprint, until in ends.items():
            fix = "Accept its renewal."
            command = f"{command_for('ftp client-cert accept', name)} FILE"
            if until < max(ends.values()):
                fix = "Remove it once the user has moved to the newer certificate."
                command = f"{command_for('ftp client-cert remove', name)} {fingerprint}"
            yield Expiry(
                "certificate", USER, name, f"FTPS client certificate {fingerprint}", moment_ms(until), fix, command
            )
    for name, end_ms in rows(_INVITATIONS):
        yield Expiry(
            "invitation",
            USER,
            name,
            "invitation",
            end_ms,
            "Invite the user again.",
            command_for("user invite", name),
            is_quiet=True,
        )


def _of_administrators(view: ConfigView) -> Iterator[Expiry]:
    for name, end_ms in view.rows("SELECT name, invited_until_ms FROM admins WHERE enabled"):
        yield Expiry(
            "invitation",
            ADMINISTRATOR,
            name,
            "invitation",
            end_ms,
            "Invite the administrator again.",
            command_for("admin invite", name),
            is_quiet=True,
        )
