"""Combines the reasons into a verdict for each protocol. A verdict assumes that the client has the right secret."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from raftmft.core.as2.options import is_enabled
from raftmft.core.identity.users import UserRow
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import AS2_ENABLED_KEY, OFF, ON
from raftmft.core.protocols import AS2, HTTPS, SFTP
from raftmft.features.accounts.login_check import reasons as r
from raftmft.features.accounts.login_check import restrictions
from raftmft.features.accounts.login_check.credentials import has_sftp_credential, of_client_usage, of_credentials
from raftmft.features.accounts.login_check.reasons import ADMITTED, REFUSED, Fix, Method, Reason
from raftmft.features.accounts.protocol_checks import PORT_SETTINGS, allowed_protocols, offered_protocols
from raftmft.node.auth.directory.entries import LdapEntry

FIX = {"command": str, "role": str, "action": str, "name": str, "field": (str, None), "value": None}
VERDICTS = {
    "verdict": str,
    "protocols": [
        {
            "name": str,
            "label": str,
            "allowed": bool,
            "verdict": str,
            "credentials": [{"credential": str, "verdict": str}],
        }
    ],
    "reasons": [{"code": str, "verdict": str, "protocols": [str], "text": str, "fix": (FIX, None)}],
}


def check(
    machine: Machine,
    user: UserRow,
    now_ms: int,
    address: str = "",
    closed: Collection[str] = (),
    entry: LdapEntry | None = None,
) -> dict[str, Any]:
    """Returns the shape VERDICTS. No member serves the protocols `closed`, and `entry` is the user's LDAP entry."""
    reasons = [
        *restrictions.of_moment(machine, user, address, now_ms),
        *of_client_usage(machine, user.name, now_ms),
        *_configured(machine, user, now_ms, address, closed, entry),
    ]
    verdicts = {method: r.verdict_of(method, reasons) for method in _offered(machine, user)}
    allowed = allowed_protocols(machine, user.name)
    protocols = []
    for service, label in r.LABELS.items():
        own = {method: verdict for method, verdict in verdicts.items() if method.service == service}
        if not own:
            continue
        protocols.append(
            {
                "name": service,
                "label": label,
                "allowed": next(iter(own)).protocol in allowed,
                "verdict": r.best(own.values()),
                "credentials": [
                    {"credential": method.credential, "verdict": verdict} for method, verdict in own.items()
                ],
            }
        )

    absences = [reason for reason in reasons if reason.is_absence]
    with_credential = {method.service for method in verdicts if r.verdict_of(method, absences) == ADMITTED}
    shown = []
    for reason in sorted(reasons, key=_rank):
        services = [method.service for method in reason.methods if method in verdicts]
        if reason.is_absence and reason.verdict == REFUSED:
            services = [service for service in services if service not in with_credential]
        elif reason.is_absence:
            services = [one["name"] for one in protocols if one["name"] in services and one["verdict"] == r.DEPENDS]
        if services:
            shown.append(
                {
                    "code": reason.code,
                    "verdict": reason.verdict,
                    "protocols": list(dict.fromkeys(services)),
                    "text": reason.text,
                    "fix": described_fix(reason.fix),
                }
            )
    return {"verdict": r.best(verdicts.values()), "protocols": protocols, "reasons": shown}


def login_problem(machine: Machine, user: UserRow, now_ms: int, *, has_https_port: Callable[[], bool]) -> str | None:
    """Returns the main reason if the user cannot log in at all, at any hour and from any address. Asks no server."""
    if (
        machine.profiles.allows_protocol(user.name, SFTP)
        and has_sftp_credential(machine, user, now_ms)
        and r.verdict_of(r.SFTP_KEY, restrictions.of_account(machine, user, "", now_ms)) != REFUSED
    ):
        return None  # the usual case in a list of thousands
    allowed = allowed_protocols(machine, user.name)
    closed = [HTTPS] if HTTPS in allowed and not has_https_port() else []
    reasons = [
        reason
        for reason in _configured(machine, user, now_ms, "", closed, None)
        if reason.verdict == REFUSED and reason.code != restrictions.HOURS
    ]
    if not {method for reason in reasons for method in reason.methods}.issuperset(_offered(machine, user)):
        return None
    relevant = [reason for reason in reasons if any(method.protocol in allowed for method in reason.methods)]
    if not relevant and machine.profiles.allows_protocol(user.name, AS2):
        return "The user may only use AS2, but no AS2 partner has this user."
    if not relevant:
        return "The account and its groups have no protocol in common."
    main = min(relevant, key=_rank)
    return "The user has no password or key for an allowed protocol." if main.is_absence else main.text


def described_fix(fix: Fix | None) -> dict[str, Any] | None:
    """Returns a fix in the shape FIX."""
    return None if fix is None else {key: getattr(fix, key) for key in FIX}


def _configured(
    machine: Machine, user: UserRow, now_ms: int, address: str, closed: Collection[str], entry: LdapEntry | None
) -> list[Reason]:
    ports = [
        Reason(
            "no-port",
            REFUSED,
            r.methods_of(protocol),
            f"No running member serves {protocol.upper()}. An "
            f"administrator must give the members the setting {PORT_SETTINGS[protocol]}.",
        )
        for protocol in closed
    ]
    if not is_enabled(machine.options) and AS2 in offered_protocols(machine, user.name):
        ports.append(
            Reason(
                "as2-off",
                REFUSED,
                (r.AS2_MESSAGE,),
                "The cluster does not accept AS2 messages.",
                r.option_fix(AS2_ENABLED_KEY, OFF, ON),
            )
        )
    return [
        *restrictions.of_account(machine, user, address, now_ms),
        *of_credentials(machine, user, address, now_ms, entry),
        *ports,
        *restrictions.of_protocols(machine, user.name),
    ]


def _offered(machine: Machine, user: UserRow) -> list[Method]:
    is_set_up = {
        r.SFTP_CERTIFICATE: machine.catalog.rows("SELECT 1 FROM user_cas LIMIT 1"),
        r.WEB_SSO: machine.user_sign_ins.provider.get(),
        r.AS2_MESSAGE: AS2 in offered_protocols(machine, user.name),
    }
    return [method for method in r.ALL if is_set_up.get(method, True)]


def _rank(reason: Reason) -> tuple[bool, bool, int]:
    """A protocol or credential that the user was never given is usually intended, so faults come first."""
    return reason.code == restrictions.PROTOCOL, reason.is_absence, -r.VERDICTS.index(reason.verdict)
