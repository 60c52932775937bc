"""Explains why a user, who need not exist yet, cannot use a protocol, or cannot sign in with an address."""

from __future__ import annotations

import shlex

from raftmft.core.identity.access.fields import EMAIL, GROUP, USER, Fields
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import PROTOCOLS_KEY
from raftmft.core.protocols import AS2, FTPS, HTTPS, PROTOCOLS, is_allowed, parse_protocols
from raftmft.text.mail_addresses import folded_address

PORT_SETTINGS = {HTTPS: "https_port", FTPS: "ftp_port"}


def offered_protocols(machine: Machine, user: str) -> tuple[str, ...]:
    """Returns the protocols that matter for a user. AS2 does only if an AS2 partner has that user."""
    return (*PROTOCOLS, AS2) if machine.as2.profiles.partners_of(user) else PROTOCOLS


def allowed_protocols(machine: Machine, user: str) -> list[str]:
    """Returns those of `offered_protocols` that the user may use."""
    uses_as2 = machine.profiles.allows_protocol(user, AS2) and AS2 in offered_protocols(machine, user)
    return machine.profiles.protocols(user) + [AS2] * uses_as2


def restriction(machine: Machine, user: Fields, protocol: str) -> str:
    """Returns which setting denies the protocol to a user with these fields, or "" if none does."""
    settings = {
        "the user's setting": user.get("protocols"),
        **{f"the group {name}": machine.catalog.terms(GROUP, name).get("protocols") for name in user.get("groups", ())},
    }
    lists = {holder: parse_protocols(text) for holder, text in settings.items() if text}
    for holder, names in (lists or {f"the option {PROTOCOLS_KEY}": machine.options.get(PROTOCOLS_KEY)}).items():
        if not is_allowed(protocol, [names]):
            return f"{holder} allows only {', '.join(names)}"
    return ""


def closed_port(protocol: str) -> str:
    """Returns the reason for a protocol that no member serves."""
    return f"no member has the setting {PORT_SETTINGS[protocol]}"


def new_user_warnings(machine: Machine, name: str, *, has_https_port: bool) -> list[str]:
    """Warns if a new user has an address, as a person does, but cannot use the web client."""
    user = machine.catalog.show(USER, name) or {}
    if not user.get(EMAIL):
        return []
    problem = f"the user {name} cannot use the web client"
    if reason := restriction(machine, user, HTTPS):
        return [f"{problem}, because {reason}; if this is a person, add https to the protocols"]
    return [] if has_https_port else [f"{problem}, because {closed_port(HTTPS)}"]


def changed_address_warnings(machine: Machine, name: str) -> list[str]:
    """Like `shared_address_warnings`, and warns if the user's name is another address, which still signs in."""
    address = machine.catalog.terms(USER, name).get(EMAIL, "")
    return shared_address_warnings(machine, name) + former_address_warnings(name, address)


def former_address_warnings(name: str, address: str) -> list[str]:
    """Warns if the name of a user who gets this address is another address."""
    if folded_address(name) in ("", folded_address(address)):
        return []
    return [
        f"the address {name} gets no more mail, but is still the user name and therefore signs in; to change "
        f"that, an operator can run raftmft user rename {shlex.join([name, address or 'NEW_NAME'])}"
    ]


def shared_address_warnings(machine: Machine, name: str) -> list[str]:
    """Warns if another user has this user's address. That user is not named, because a manager may not see it."""
    address = machine.catalog.terms(USER, name).get(EMAIL)
    if not address:
        return []
    users = {machine.catalog.user_for_sign_in(address), *machine.catalog.users_with_email(address, 2)}
    return (
        []
        if users == {name}
        else [f"another user also has the address {address}; users who share one must sign in with their user names"]
    )
