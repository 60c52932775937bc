"""The lines of `raftmft doctor` that say which FTPS transfers a gateway could read or change."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftmft.core.gateways.registry import Gateway
from raftmft.core.gateways.session_reuse import requiring
from raftmft.core.identity.access.fields import GROUP, REUSE_EXEMPT, UNCLEAN_CLOSE, USER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import FTP_REUSE_KEY, ON
from raftmft.core.protocols import FTPS
from raftmft.features.gateways.health import Condition
from raftmft.node.api.attention import named
from raftmft.node.api.finding import OK, WARNING, Finding

CHECK = "FTPS session reuse"
_EXCEPTIONS = {
    REUSE_EXEMPT: (
        "anyone on the path, such as a gateway, can read or replace the FTPS transfers of the exempt {}",
        "--no-ftp-session-reuse-exempt",
    ),
    UNCLEAN_CLOSE: (
        "anyone on the path, such as a gateway, can truncate the FTPS uploads of the {}, for whom an "
        "unclean close is allowed",
        "--ftp-require-clean-close",
    ),
}
_HAVING = "SELECT name FROM terms WHERE kind = ? AND json_extract(fields, '$.' || ?) ORDER BY name"


def findings(machine: Machine, conditions: Sequence[Condition], *, has_ftp_port: bool) -> Iterator[Finding]:
    """Yields a line for each gateway that may carry FTPS, and for each kind of exception.

    If this member has an FTP port, that is every gateway, because one could open a port without reporting it.
    """
    carrying = [
        one.gateway for one in conditions if has_ftp_port or any(name.startswith(FTPS) for name in one.report.ports)
    ]
    for gateway in carrying:
        yield _of_gateway(machine, gateway)
    if not carrying and machine.options.get(FTP_REUSE_KEY) != ON:
        return
    for field, (text, option) in _EXCEPTIONS.items():
        holders = [
            named(kind, names)
            for kind in (USER, GROUP)
            if (names := [name for (name,) in machine.catalog.rows(_HAVING, kind, field)])
        ]
        if holders:
            yield Finding(
                CHECK,
                WARNING,
                text.format(" and the ".join(holders)),
                f"When a client no longer needs that, run raftmft user set NAME {option}, or the same for "
                f"its group. raftmft export shows everyone who has {field}.",
                is_advisory=True,
            )


def _of_gateway(machine: Machine, gateway: Gateway) -> Finding:
    name = gateway.name
    protected = "so it cannot read or replace FTPS transfers, except those of exempt users"
    if source := requiring(gateway, machine.gateways.all()):
        reason = "" if source.name == name else f" by {source.name} of the same pool"
        return Finding(CHECK, OK, f"required for the gateway {name}{reason}, {protected}")
    if machine.options.get(FTP_REUSE_KEY) == ON:
        return Finding(CHECK, OK, f"required for the gateway {name} by {FTP_REUSE_KEY}, {protected}")
    advice = (
        "Exempt the users whose clients cannot reuse TLS sessions (raftmft user set NAME "
        f"--ftp-session-reuse-exempt), and run raftmft gateway set {name} --require-session-reuse."
    )
    exposed = (
        "FTPS transfers and listings of logins without a client certificate: the first of each login, and later "
        "ones if the client does not or cannot reuse its session, or seems to have parallel logins"
    )
    return Finding(
        CHECK,
        WARNING,
        f"not required for the gateway {name}, so anyone who controls it can read or replace {exposed}",
        advice,
        is_advisory=True,
    )
