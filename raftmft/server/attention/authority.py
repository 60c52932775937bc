"""The entry of `attention` about the expiry and the rotation of the cluster's certificate authority (CA)."""

from __future__ import annotations

from raftmft.cluster.certificates import begins_at
from raftmft.cluster.renewing import utc
from raftmft.core.machine.state_machine import Machine
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.keys.authority import Authority
from raftmft.node.members.rollover import DAY_MS, MAX_OVERLAP_MS, due_ms

SWITCH_SHOWN_MS = 7 * DAY_MS
"""How long the end of an overlap is reported, unless an administrator ended it."""
_CLIENTS = "Clients that trust it for HTTPS, FTPS or the admin port need the new bundle"


def authority_attention(machine: Machine, authority: Authority, now_ms: int) -> list[AttentionEntry]:
    """Returns one entry, or none if there is nothing to do."""
    rows = authority.rows()
    sentences = []
    if now_ms >= due_ms(authority):
        advice = "It has not been replaced yet; check the clocks and the leader's log."
        end_ms = authority.end_ms()
        sentences.append(f"The cluster's CA {'expires' if now_ms < end_ms else 'expired'} on {_day(end_ms)}. {advice}")
    if utc(now_ms) < begins_at(rows[0].certificate.encode()):
        sentences.append(
            "The cluster's CA is not valid yet, so clients refuse it. If this host's clock is right, run "
            "raftmft ca rotate --overlap 0s."
        )
    if switch_ms := authority.switch_ms():
        if switch_ms - now_ms <= MAX_OVERLAP_MS + DAY_MS:  # A later switch is the result of a wrong clock.
            sentences.append(f"The overlap of the cluster's previous CA ends on {_day(switch_ms)}. {_CLIENTS} by then.")
    elif len(rows) > 1 and rows[1].until_ms:
        switched_ms = max(rows[1].until_ms, rows[0].made_ms)
        if now_ms < switched_ms + SWITCH_SHOWN_MS:
            sentences.append(f"The cluster stopped using its previous CA on {_day(switched_ms)}. {_CLIENTS}.")
    if names := awaited_names(machine):
        sentences.append(f"Members accept the previous CA until these have a new certificate: {', '.join(names)}.")
    return [AttentionEntry("authority", 1, " ".join(sentences), "raftmft ca status")] if sentences else []


def awaited_names(machine: Machine) -> list[str]:
    """Returns the names of the members that have not moved to the current CA yet."""
    return sorted(row.name for member in machine.authorities.awaited() if (row := machine.members.get(member)))


def _day(time_ms: int) -> str:
    return f"{utc(time_ms):%Y-%m-%d %H:%M} UTC"
