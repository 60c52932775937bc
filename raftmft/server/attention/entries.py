"""Collects the entries of `attention` from the features, and adds those about the node itself."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from raftmft.core.erasure.marker import ERASED_WITHIN_S
from raftmft.core.identity.brute_force import ACTOR
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.machine.state_machine import Machine
from raftmft.features.base import Feature
from raftmft.node.api.attention import CLIENTS_FAIL, FILES_MISSING, AttentionEntry, clipped_error, named, only
from raftmft.node.api.outages import COUNTS, FORMER_CONTENT, PROXY, REPLACED_STATE, TASK, Outages
from raftmft.server.doctor.clock import clock_problem
from raftmft.text.display import counted


def attention(
    machine: Machine, outages: Outages, features: Collection[Feature], now_ms: int, blocked_symlinks: int = 0
) -> list[AttentionEntry]:
    """Returns at most one entry of each kind. Those that make clients fail come first."""
    entries = [
        *_banned_proxies(machine, outages, now_ms),
        *_failing_tasks(machine, outages),
        *(entry for feature in features for entry in feature.attention(now_ms)),
        *_blocked_symlinks(blocked_symlinks),
        *_wrong_counts(machine, outages),
        *_clock(machine, now_ms),
        *_replaced_states(machine, outages),
        *_former_content(machine, outages),
        *_overdue_erasure(machine, now_ms),
        *_unchecked(features),
    ]
    return sorted(entries, key=lambda entry: entry.rank)


def _banned_proxies(machine: Machine, outages: Outages, now_ms: int) -> Iterator[AttentionEntry]:
    hosts = [
        host
        for host in sorted(outages.of(PROXY))
        if (ban := machine.bans.match(parse_host(host), now_ms)) is not None and ban.actor == ACTOR
    ]
    if hosts:
        yield AttentionEntry(
            "banned-proxies",
            len(hosts),
            f"The banned {named('host', hosts)} sent X-Forwarded-For. If that "
            "is your own reverse proxy, all its clients are blocked: add it to https.trusted_proxies.",
            "raftmft ban list",
            rank=CLIENTS_FAIL,
        )


def _failing_tasks(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    if failing := dict(sorted(outages.of(TASK).items())):
        names = machine.members.names()
        members = sorted({names.get(member, member) for by_member in failing.values() for member in by_member})
        outage = next(iter(next(iter(failing.values())).values()))
        yield AttentionEntry(
            "failing-tasks",
            len(failing),
            f"The background {named('task', failing)} failed on "
            f"{named('member', members)}, and will be retried: {clipped_error(outage.error)}",
            "raftmft task list",
            only(failing),
            FILES_MISSING,
        )


def _unchecked(features: Collection[Feature]) -> Iterator[AttentionEntry]:
    if unchecked := [one.checks for one in features if one.checks is not None and one.checks.is_unchecked()]:
        kinds = [checks.noun for checks in unchecked]
        listed = " and ".join(filter(None, [", ".join(kinds[:-1]), kinds[-1]]))
        yield AttentionEntry(
            "unchecked",
            len(kinds),
            f"This node has not finished checking the {listed}, so their problems may "
            "be missing here. Their lists are current.",
            f"raftmft {unchecked[0].command} list",
        )


def _blocked_symlinks(count: int) -> Iterator[AttentionEntry]:
    if count:
        yield AttentionEntry(
            "blocked-symlinks",
            count,
            f"{counted(count, 'symbolic link is', 'symbolic links are')} blocked "
            "for leading out of a granted directory or beyond the creator's rights.",
            "raftmft file list --blocked-symlinks",
        )


def _wrong_counts(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    reported = outages.of(COUNTS).get("", {})
    if reported and (names := sorted(row.name for row in machine.members.list() if row.id in reported)):
        yield AttentionEntry(
            "gc-disagreements",
            len(names),
            f"Wrong reference counts were found on {named('member', names)}. "
            "They are no longer used to delete content.",
            "raftmft gc status",
        )


def _replaced_states(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    reported = outages.of(REPLACED_STATE).get("", {})
    if reported and (names := sorted(row.name for row in machine.members.list() if row.id in reported)):
        yield AttentionEntry(
            "replaced-states",
            len(names),
            f"The state of {named('member', names)} differed from the "
            "majority's and was replaced. Check the memory and the disk there.",
            "raftmft check sync",
        )


def _former_content(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    reported = outages.of(FORMER_CONTENT).get("", {})
    if reported and (names := sorted(row.name for row in machine.members.list() if row.id in reported)):
        yield AttentionEntry(
            "former-content",
            len(names),
            f"Files of a former cluster use disk space on {named('member', names)}. Extract those that you need "
            "(docs/recovery/old-site.md), and delete former-* in the data directory.",
            "raftmft status",
        )


def _overdue_erasure(machine: Machine, now_ms: int) -> Iterator[AttentionEntry]:
    unconfirmed = machine.erasure_marker.unconfirmed()
    overdue = {member for member, since_ms in unconfirmed.items() if now_ms - since_ms > 1000 * ERASED_WITHIN_S}
    if overdue and (names := sorted(row.name for row in machine.members.list() if row.id in overdue)):
        yield AttentionEntry(
            "overdue-erasure",
            len(names),
            f"Erased content may still be on the disks of {named('member', names)}. Start any member that is down. "
            "On a running one, the task erasure shows the cause.",
            "raftmft task list",
        )


def _clock(machine: Machine, now_ms: int) -> Iterator[AttentionEntry]:
    if problem := clock_problem(machine, now_ms):
        yield AttentionEntry("clock", 1, f"{problem[0].upper()}{problem[1:]}.", "raftmft doctor")
