"""Describes how clients reach a restored cluster differently from the one that was lost.

A host's settings are not in the state. A snapshot has those of the member that made it. For the other members, and for
a backup file, the protocols that users are allowed show which listeners were probably on.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftmft.core.identity.credentials import host_keys
from raftmft.core.options import FTP_ADDRESS_KEY, PUBLIC_ADDRESS_KEY, PUBLIC_URL_KEY
from raftmft.core.protocols import FTPS, HTTPS
from raftmft.node.config.impact import some_of
from raftmft.node.config.saved_state import SavedState
from raftmft.node.host.settings import FILE_NAME, Settings
from raftmft.text.display import counted

_LISTENERS = {"https_port": "HTTPS", "ftp_port": "FTPS", "ftp_implicit_port": "Implicit FTPS"}
_CLIENT_OPTIONS = ("ssh.", "sftp.", "https.", "ftp.", "tls.", "proxy.", "login.", "trash.")


def differences(
    restored: SavedState,
    lost: SavedState,
    old_host: Mapping[str, str],
    settings: Settings,
    *,
    has_new_host_key: bool = False,
) -> Iterator[str]:
    """Yields sentences. `lost` is the newest known state, and `old_host` is from `Settings.for_clients`, or empty."""
    yield from _addresses(lost, settings)
    yield from _gateways(restored, lost, has_new_host_key)
    yield from _host_settings(old_host, settings)
    if not old_host or len(lost.rows("SELECT 1 FROM members")) > 1:
        yield from _unserved_protocols(restored, old_host, settings)
    if not old_host:
        yield (
            f"The backup does not have the hosts' {FILE_NAME}. Compare the HTTPS and FTPS ports, the passive ports "
            "and their address, and your own certificates with those of the old hosts."
        )
    yield (
        "The cluster has a new CA. Clients that trust the old one reject the certificates that it issues for HTTPS, "
        "FTPS and the admin port; see raftmft https ca and keys/ca.crt."
    )
    if has_new_host_key:
        yield "The SSH host key is new, so clients will warn or refuse to connect."
    elif gone := _current_host_keys(lost) - _current_host_keys(restored):
        yield (
            f"The SSH host keys were changed after this snapshot. Clients that know only {some_of(gone)} will warn "
            "or refuse to connect. If an old key was compromised, run raftmft hostkey rotate."
        )
    elif revived := _current_host_keys(restored) - _current_host_keys(lost):
        yield f"The SSH host key {some_of(revived)} was removed after this snapshot, and is in use again."
    if changed := [
        row.key
        for row, later in zip(restored.options.list(), lost.options.list(), strict=True)
        if row.key.startswith(_CLIENT_OPTIONS) and row.value != later.value and (row.is_set or later.is_set)
    ]:
        yield f"These options were changed after this snapshot: {', '.join(changed)}; see raftmft config list."


def _addresses(lost: SavedState, settings: Settings) -> Iterator[str]:
    members = lost.rows("SELECT host, sftp_port FROM members")
    if others := {host for host, _ in members} - {settings.advertise}:
        public = [
            row.value
            for key in (PUBLIC_ADDRESS_KEY, PUBLIC_URL_KEY, FTP_ADDRESS_KEY)
            if (row := lost.options.row(key)) and row.value
        ]
        advice = f"Update DNS and load balancers{' for ' * bool(public)}{', '.join(public)}, and partners' firewalls."
        if lost.rows("SELECT name FROM gateways"):
            advice = "Let it connect to the gateways, and update DNS for the clients that dial members directly."
        yield f"The only member is at {settings.advertise}, and none is at {some_of(others)}. {advice}"
    if settings.sftp_port not in (ports := {port for _, port in members}):
        yield f"SFTP is on port {settings.sftp_port} instead of {some_of(map(str, ports))} (sftp_port in {FILE_NAME})."


def _gateways(restored: SavedState, lost: SavedState, has_lost_secrets: bool) -> Iterator[str]:
    had, has = (
        state.by_key("SELECT name, certificate FROM gateways WHERE certificate <> x''") for state in (restored, lost)
    )
    kept = {name for name in has if had.get(name) == has[name] and not has_lost_secrets}
    if kept:
        yield f"These gateways serve no clients until the cluster is resumed: {some_of(kept)}."
    if others := has.keys() - kept:
        yield f"These gateways must be enrolled again, with raftmft gateway add or token: {some_of(others)}."


def _host_settings(old_host: Mapping[str, str], settings: Settings) -> Iterator[str]:
    new_host = settings.for_clients
    changed = []
    for key, old in old_host.items():
        new = new_host.get(key, "")
        if key in _LISTENERS and new == "0" != old:
            yield f"{_LISTENERS[key]} is off, but was on port {old}. Set {key} in {FILE_NAME}."
        elif key not in ("name", "sftp_port") and old not in (new, "0", ""):
            changed.append(f"{key} = {old} (here: {new or 'not set'})")
    if changed:
        yield f"The member {old_host.get('name')} had other settings in {FILE_NAME}: {'; '.join(changed)}."


def _unserved_protocols(restored: SavedState, old_host: Mapping[str, str], settings: Settings) -> Iterator[str]:
    allowed = [restored.protocols_of(name) for name, fields in restored.users.items() if fields["enabled"]]
    for protocol, keys in ((HTTPS, ["https_port"]), (FTPS, ["ftp_port", "ftp_implicit_port"])):
        users = sum(protocol in protocols for protocols in allowed)
        if users and all(host.get(key, "0") == "0" for key in keys for host in (old_host, settings.for_clients)):
            yield (
                f"{protocol.upper()} is off, although {counted(users, 'user')} may use it. Set {keys[0]} in "
                f"{FILE_NAME}."
            )


def _current_host_keys(state: SavedState) -> set[str]:
    return {key.fingerprint for key in host_keys.listed(state.state) if key.state == host_keys.CURRENT}
