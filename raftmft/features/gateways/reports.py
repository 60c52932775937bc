"""Makes a gateway's report safe to parse and to show. A gateway is not trusted, and may run a later version."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice

from raftmft.core.gateways.registry import MAX_GATEWAYS
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.text.display import one_line
from raftmft.text.passive import HIGHEST_PORT, advertised_of, port_range_of, port_range_text
from raftmft.wire.gateway import MAX_ADDRESSES, Report

MAX_NAME_CHARS = 100
MAX_SETTING_CHARS = 2000
MAX_MEMBERS = 1024
MAX_KEYS = 16


def sanitized(report: Report) -> Report:
    """Returns the report with bounded fields. Invalid ones are empty."""
    has_ftps = _parses(port_range_of, report.passive_ports) and _parses(advertised_of, report.advertise)
    return Report(
        version=_name(report.version),
        members=tuple(map(_name, report.members[:MAX_MEMBERS])),
        connections=max(0, report.connections),
        refused=max(0, report.refused),
        ports=_numbers(report.ports),
        listen="".join(_addresses([report.listen])),
        addresses=_addresses(report.addresses[:MAX_ADDRESSES]),
        passive_ports=port_range_text(port_range_of(report.passive_ports)) if has_ftps else "",
        advertise=one_line(" ".join(report.advertise.split())) if has_ftps else "",
        peers=tuple(map(_name, report.peers[:MAX_GATEWAYS])),
        unopened_ports=max(0, report.unopened_ports),
        outcomes=_numbers(report.outcomes),
        private_address="".join(_addresses([report.private_address])),
    )


def _name(text: str) -> str:
    return one_line(text[:MAX_NAME_CHARS])


def _numbers(numbers: dict[str, int]) -> dict[str, int]:
    return {_name(key): number for key, number in islice(numbers.items(), MAX_KEYS) if 0 < number <= HIGHEST_PORT}


def _addresses(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(str(address) for address in map(parse_host, texts) if address is not None)


def _parses(parse: Callable[[str], object], text: str) -> bool:
    try:
        parse(text[:MAX_SETTING_CHARS])
    except ValueError:
        return False
    return len(text) <= MAX_SETTING_CHARS
