"""Builds the entries of `attention` from the local state and the known outages.

Nothing here waits, so it works without a quorum. Open panels ask every two seconds, so every query is bounded by the
number of problems, by MAX_PENDING or by MAX_EVENTS_EXAMINED.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from raftmft.core.identity.access import fields
from raftmft.core.identity.brute_force import ACTOR
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.backlog import Backlog, Delayed
from raftmft.features.pulls.health import JobSummary
from raftmft.node.api.outages import COUNTS, DIRECTORY, INSPECTOR, PROXY, TASK, Outage, Outages
from raftmft.node.members.status import BrokenRule
from raftmft.server.attention.configuration import Problems
from raftmft.server.doctor.clock import clock_problem
from raftmft.text.ages import age_text
from raftmft.text.display import clipped, counted

RETRYING_AFTER_ATTEMPTS = 3
OVERDUE_MS = 15 * 60_000
"""An event that is not done after this time is overdue, and so is a pending file without a verdict."""
LOST_SHOWN_MS = 24 * 3_600_000
MAX_NAMED = 3
MAX_MISSES_EXAMINED = 50
MAX_ERROR_CHARS = 160
ENTRY = {"kind": str, "count": int, "text": str, "command": str, "name": str}
_COMMANDS = {"rules": "rule", "expectations": "expect", "pull jobs": "job"}


class Entry(NamedTuple):
    """One kind of problem. `name` is the rule, directory, expectation or job that it concerns, if it is only one."""

    kind: str
    count: int  # type: ignore[assignment]  # hides tuple.count
    text: str
    command: str
    name: str = ""


def attention(machine: Machine, outages: Outages, broken: Problems, now_ms: int,
              blocked_symlinks: int = 0) -> list[Entry]:
    """Returns at most one entry of each kind. Those that make clients fail come first."""
    backlog = machine.backlog
    return [*_banned_proxies(machine, outages, now_ms),
            *_failing_inspectors(machine, outages), *_directories(machine, outages), *_missed_files(machine),
            *_failing_tasks(machine, outages), *_pull_jobs(broken.jobs),
            *_stuck_inspections(machine, now_ms), *_failed_events(backlog), *_lost_events(backlog, now_ms),
            *(() if machine.settings.is_paused else _delayed_events(backlog, now_ms)),
            *_broken_rules(broken.rules), *_broken_expectations(broken.expectations), *_syslog(machine),
            *_blocked_symlinks(blocked_symlinks), *_wrong_counts(machine, outages),
            *_clock(machine, now_ms), *_unchecked(broken.unchecked)]


def _banned_proxies(machine: Machine, outages: Outages, now_ms: int) -> Iterator[Entry]:
    hosts = [host for host in sorted(outages.of(PROXY))
             if (ban := machine.bans.match(parse_host(host), now_ms)) is not None and ban.actor == ACTOR]
    if hosts:
        yield Entry("banned-proxies", len(hosts), f"The banned {_named('host', hosts)} sent X-Forwarded-For. If that "
                    "is your own reverse proxy, all its clients are blocked: add it to https.trusted_proxies.",
                    "raftmft ban list")


def _failing_inspectors(machine: Machine, outages: Outages) -> Iterator[Entry]:
    errors = {name: outage.error for name, by_member in sorted(outages.of(INSPECTOR).items())
              for outage in by_member.values()
              if (rule := machine.rules.all.get(name)) is not None and rule.version == outage.version}
    if errors:
        first = next(iter(errors))
        yield Entry("failing-inspectors", len(errors),
                    f"Uploads are being refused because {_named('rule', errors)} cannot inspect them: "
                    f"{_error(errors[first])}", _command("rule show", first), _only(errors))


def _directories(machine: Machine, outages: Outages) -> Iterator[Entry]:
    failing = {name: by_member for name, by_member in sorted(outages.of(DIRECTORY).items())
               if machine.catalog.has(fields.DIRECTORY, name)}
    if failing:
        sentences = [_directory_text(machine, name, failing[name]) for name in list(failing)[:MAX_NAMED]]
        yield Entry("directory", len(failing), " ".join(sentences), _command("directory test", next(iter(failing))),
                    _only(failing))


def _directory_text(machine: Machine, name: str, by_member: Mapping[str, Outage]) -> str:
    """Omits servers and errors, because only the admin role may see how a directory is configured."""
    down = [member for member, outage in by_member.items() if not outage.is_partial]
    names = {row.id: row.name for row in machine.members.list()}
    members = _named("member", sorted(names.get(member, member) for member in down or by_member))
    if down:
        return f"The LDAP directory {name} is unavailable to {members}, so its users cannot log in there."
    return f"A server of the LDAP directory {name} is unavailable to {members}."


def _failing_tasks(machine: Machine, outages: Outages) -> Iterator[Entry]:
    if failing := dict(sorted(outages.of(TASK).items())):
        names = {row.id: row.name for row in machine.members.list()}
        members = sorted({names.get(member, member) for by_member in failing.values() for member in by_member})
        outage = next(iter(next(iter(failing.values())).values()))
        yield Entry("failing-tasks", len(failing), f"The background {_named('task', failing)} failed on "
                    f"{_named('member', members)}, and will be retried: {_error(outage.error)}", "raftmft task list",
                    _only(failing))


def _missed_files(machine: Machine) -> Iterator[Entry]:
    if count := machine.expectations.open_count():
        misses = machine.expectations.open_misses(MAX_MISSES_EXAMINED)
        newest = f"{misses[0].name}: {_error(misses[0].text)}"
        text = f"Expectation {newest}" if count == 1 else f"{count} misses are open. The latest is of {newest}"
        yield Entry("missed-files", count, text, "raftmft expect misses --state open",
                    _only({miss.name for miss in misses}) if count == len(misses) else "")


def _broken_expectations(names: Sequence[str]) -> Iterator[Entry]:
    if names:
        yield Entry("broken-expectations", len(names),
                    f"The user or folder of {_named('expectation', names)} does not exist.",
                    _command("expect show", names[0]), _only(names))


def _pull_jobs(jobs: Mapping[str, JobSummary]) -> Iterator[Entry]:
    if errors := {name: one.problem for name, one in jobs.items() if one.problem}:
        yield _about_jobs("broken-jobs", errors, "cannot run as configured", "cannot run as configured")
    if errors := {name: one.error for name, one in jobs.items() if one.error}:
        yield _about_jobs("failing-jobs", errors, "failed in its last run", "failed in their last runs")
    if counts := {name: one.failed_files for name, one in jobs.items() if one.failed_files}:
        count = sum(counts.values())
        yield Entry("failed-job-files", count, f"{counted(count, 'remote file')} of {_named('job', counts)} could not "
                    "be taken, deleted or moved.", _command("job show", next(iter(counts))), _only(counts))


def _about_jobs(kind: str, errors: Mapping[str, str], singular: str, plural: str) -> Entry:
    subject = f"The {_named('job', errors)}"
    if name := _only(errors):
        return Entry(kind, 1, f"{subject} {singular}: {_error(errors[name])}", _command("job show", name), name)
    return Entry(kind, len(errors), f"{subject} {plural}.", "raftmft job list")


def _stuck_inspections(machine: Machine, now_ms: int) -> Iterator[Entry]:
    count, since_ms, error = machine.inspection.pending.stuck(before_ms=now_ms - OVERDUE_MS)
    if count:
        age = age_text(max(0, now_ms - since_ms) // 1000)
        text = f"{counted(count, 'file is', 'files are')} stuck in inspection{'' if count == 1 else ', the oldest'}"
        yield Entry("stuck-inspections", count, f"{text} for {age}{': ' + _error(error) if error else '.'}",
                    "raftmft inspection list")


def _failed_events(backlog: Backlog) -> Iterator[Entry]:
    if failed := backlog.failed():
        count = sum(failed.values())
        yield Entry("failed-events", count, f"{counted(count, 'event')} of {_named('rule', failed)} failed and will "
                    "not be retried automatically.", _event_list("--failed", failed), _only(failed))


def _lost_events(backlog: Backlog, now_ms: int) -> Iterator[Entry]:
    if lost := backlog.lost(since_ms=now_ms - LOST_SHOWN_MS):
        count = sum(lost.values())
        yield Entry("lost-events", count, f"The queue of {_named('rule', lost)} was full within the last 24 hours; "
                    f"{counted(count, 'event has', 'events have')} been lost in total.", "raftmft rule list",
                    _only(lost))


def _delayed_events(backlog: Backlog, now_ms: int) -> Iterator[Entry]:
    retrying, overdue = backlog.delayed(RETRYING_AFTER_ATTEMPTS, before_ms=now_ms - OVERDUE_MS)
    if retrying.by_rule:
        yield _delayed("retrying-events", retrying, "keeps failing and is", "keep failing and are",
                       f"being retried: {_error(retrying.error)}")
    if overdue.by_rule:
        yield _delayed("overdue-events", overdue, "has", "have",
                       f"been waiting for more than {OVERDUE_MS // 60_000} minutes.")


def _delayed(kind: str, events: Delayed, singular: str, plural: str, rest: str) -> Entry:
    count, rules = sum(events.by_rule.values()), events.by_rule
    text = (f"{'At least ' if events.may_be_more else ''}{counted(count, 'event')} of {_named('rule', rules)} "
            f"{singular if count == 1 else plural} {rest}")
    return Entry(kind, count, text, _event_list("--waiting", rules), _only(rules))


def _broken_rules(rules: Sequence[BrokenRule]) -> Iterator[Entry]:
    if names := [rule.name for rule in rules]:
        text = f"The {_named('rule', names)} cannot run as configured"
        if len(rules) == 1:
            yield Entry("broken-rules", 1, f"{text}: {_error(rules[0].problems[0])}", _command("rule show", names[0]),
                        names[0])
        else:
            yield Entry("broken-rules", len(rules), f"{text}.", "raftmft rule list")


def _unchecked(kinds: Sequence[str]) -> Iterator[Entry]:
    if kinds:
        listed = " and ".join(filter(None, [", ".join(kinds[:-1]), kinds[-1]]))
        yield Entry("unchecked", len(kinds), f"This node has not finished checking the {listed}, so their problems may "
                    "be missing here. Their lists are current.", f"raftmft {_COMMANDS[kinds[0]]} list")


def _syslog(machine: Machine) -> Iterator[Entry]:
    receiver = machine.audit_archive.receiver()
    if receiver is not None and receiver.error:
        yield Entry("syslog", 1, f"Audit records cannot be sent to the syslog receiver {receiver.address}: "
                    f"{_error(receiver.error)}", "raftmft audit syslog show")


def _blocked_symlinks(count: int) -> Iterator[Entry]:
    if count:
        yield Entry("blocked-symlinks", count, f"{counted(count, 'symbolic link is', 'symbolic links are')} blocked "
                    "for leading out of a granted directory or beyond the creator's rights.",
                    "raftmft file list --blocked-symlinks")


def _wrong_counts(machine: Machine, outages: Outages) -> Iterator[Entry]:
    reported = outages.of(COUNTS).get("", {})
    if reported and (names := sorted(row.name for row in machine.members.list() if row.id in reported)):
        yield Entry("gc-disagreements", len(names), f"Wrong reference counts were found on {_named('member', names)}. "
                    "They are no longer used to delete content.", "raftmft gc status")


def _clock(machine: Machine, now_ms: int) -> Iterator[Entry]:
    if problem := clock_problem(machine, now_ms):
        yield Entry("clock", 1, f"{problem[0].upper()}{problem[1:]}.", "raftmft doctor")


def _named(noun: str, names: Collection[str]) -> str:
    """Returns "rule a", "rules a and b", or "rules a, b, c and 2 more"."""
    listed = list(names)[:MAX_NAMED]
    if len(names) > MAX_NAMED:
        listed.append(f"{len(names) - MAX_NAMED} more")
    return f"{noun} {listed[0]}" if len(listed) == 1 else f"{noun}s {', '.join(listed[:-1])} and {listed[-1]}"


def _only(names: Collection[str]) -> str:
    return next(iter(names)) if len(names) == 1 else ""


def _error(text: str) -> str:
    return clipped(text, MAX_ERROR_CHARS)


def _command(words: str, name: str) -> str:
    return f"raftmft {words} {shlex.quote(name)}"


def _event_list(option: str, rules: Collection[str]) -> str:
    return _command(f"event list {option} --rule", name) if (name := _only(rules)) else f"raftmft event list {option}"
