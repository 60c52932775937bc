"""Why a stored rule cannot do what it says: something that it names is missing, or is not allowed.

Only the replicated state and this host's settings are read. No name is resolved and no connection is made, so a server
that is down, or a name that resolves to a refused address, shows in the rule's events instead.
"""

from __future__ import annotations

import functools
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from raftmft.core.identity.access.fields import USER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.server import stored_server
from raftmft.core.options import HOSTS_KEY
from raftmft.core.rules.registry import without
from raftmft.core.rules.store import all_actions, triggers_of
from raftmft.core.rules.triggers import FILE_LATE, FILE_MISSED, INSPECT, UPLOAD
from raftmft.features.connections.problems import problems_of
from raftmft.features.rules import references, specs
from raftmft.features.rules.actions import command
from raftmft.features.rules.actions.push_as2 import terms_of
from raftmft.features.rules.references import Spec
from raftmft.node.config import selection
from raftmft.node.egress import allowed_addresses
from raftmft.node.host.settings import FILE_NAME, Settings
from raftmft.node.members.facts import BrokenRule
from raftmft.text.addresses import address_text
from raftmft.text.display import clipped

MAX_PROBLEMS = 10
"""The most problems that are listed for one rule. Further ones are only counted."""
_URL_PORTS = {"http": 80, "https": 443, "icap": 1344, "icaps": 11344}
_LOOPBACK = "127.0.0.1"
NOT_AT_DEADLINE = (
    "file-late occurs only when a missed file arrives after all, so no rule runs at the deadline, or if the file never "
    "arrives; make sure that the expectations have --notify, or add the trigger file-missed"
)


class Diagnosis(NamedTuple):
    """`affects_inspection`: the rule is on inspect, and files escape it, miss its quarantine, or cannot be scanned."""

    problems: list[str]
    affects_inspection: bool


class RuleChecker:
    """Checks rules against the state as it is now. It remembers look-ups, so make a new one for each request.

    Commands are checked only with the `settings` of a member that stores files, since no other runs them.
    """

    def __init__(self, machine: Machine, settings: Settings | None) -> None:
        self._machine = machine
        self._exists = functools.lru_cache(machine.catalog.has)
        self._connection_problems = functools.lru_cache(self._problems_of_connection)
        storing = {member.name for member in machine.members.list() if member.stores}
        self._settings = settings if settings is not None and settings.name in storing else None

    def if_broken(self, name: str) -> BrokenRule | None:
        """Returns the problems of a rule, or None if it has none, is disabled or does not exist."""
        rule = self._machine.rules.all.read(name)
        if rule is None or not rule.spec["enabled"] or not (diagnosis := self.diagnose(rule.spec)).problems:
            return None
        return BrokenRule(name, *diagnosis)

    def diagnose(self, spec: Spec) -> Diagnosis:
        """Returns the problems of one rule, whether or not it is enabled."""
        # A missing user uploads nothing, so no file escapes an inspection; a directory may create the user later.
        missing = sorted(references.missing_references(spec, self._exists), key=lambda one: one.kind == USER)
        forbidden = [
            f"action {step} ({action}) fails: {reason}"
            for step, (action, options) in enumerate(references.actions_of(spec), 1)
            for reason in self._forbidden(action, options)
        ]
        forbidden += [
            f"action {step} fails: {specs.NO_SECRETS}"
            for step, action in enumerate(all_actions(spec), 1)
            if specs.lacks_secrets(action)
        ]
        lines = [*forbidden, *(references.problem_text(spec, one, self._exists) for one in missing[:MAX_PROBLEMS])]
        if (omitted := len(forbidden) + len(missing) - MAX_PROBLEMS) > 0:
            lines[MAX_PROBLEMS:] = [f"and {omitted} more"]
        is_serious = bool(forbidden) or any(one.kind != USER for one in missing)
        return Diagnosis(lines, is_serious and INSPECT in spec["on"])

    def warnings(self, name: str, spec: Spec) -> list[str]:
        """Returns lines about a probably mistyped path, files that may be taken too early, and unused options."""
        path = spec.get("path", "")
        folders = [f"/:{one}" for one in spec["folders"]]
        rules = self._machine.rules
        lines = list(selection.warnings(path, folders, spec["users"], self._machine.namespace))
        if path and UPLOAD in spec["on"] and _takes_files(spec):
            user = next(iter(spec["users"]), "")
            sample = os.path.join(next(iter(folders), f"/{user or '_'}"), path, "_")
            facts = rules.facts(user=user, path=sample, file=sample)
            lines += [
                f"rule {other.name} also moves or deletes uploads in {path}, so a file can be delivered twice; "
                "limit that rule with --path or --exclude"
                for other in rules.candidates(UPLOAD, facts, any_name=True)
                if other.name != name
                and other.spec["names"] in ("", spec["names"])
                and not rules.unmet(without(other, "names"), facts)
                and _takes_files(other.spec)
            ]
        if lacks_deadline(spec) and not reports_misses(
            (other.spec for other in rules.on(FILE_MISSED) if other.name != name), spec
        ):
            lines.append(NOT_AT_DEADLINE)
        for step, (_, options) in enumerate(references.actions_of(spec), 1):
            has_placement = "overwrite" in options or "temporary" in options or "/" in options.get("to", "")
            if has_placement and "connection" in options and terms_of(options, self._machine):
                lines.append(
                    f"action {step} (push): an AS2 partner decides how it stores a file, so overwrite=, "
                    "temporary= and the directory in to= have no effect"
                )
        return lines[:MAX_PROBLEMS]

    def _forbidden(self, action: str, options: Mapping[str, str]) -> Iterator[str]:
        if action == "command" and self._settings is not None:
            program = command.words_of(options["run"])[0]
            if {program, os.path.dirname(program) + "/"}.isdisjoint(self._settings.commands):
                yield f"{clipped(program)} is not in commands in the {FILE_NAME} of {self._settings.name}"
        if action in ("mail", "report") and not options.get("server") and not stored_server(self._machine.settings):
            yield "it names no server, and the cluster has none; run raftmft mail set"
        if options.get("connection"):
            yield from self._connection_problems(options["connection"])
        for host, port in _servers(options):
            with suppress(ValueError):  # any other name would have to be resolved
                objection = allowed_addresses.objection(_LOOPBACK if host == "localhost" else host)
                if objection and not self._is_allowed(host, port):
                    yield f"{address_text(host, port) if port else host} is {objection} and not in {HOSTS_KEY}"

    def _problems_of_connection(self, name: str) -> list[str]:
        connection = self._machine.connections.get(name)
        return [f"connection {name}: {line}" for line in problems_of(connection, self._machine)] if connection else []

    def _is_allowed(self, host: str, port: int) -> bool:
        """Port 0 stands for the action's default, which is given the benefit of the doubt if any port is allowed."""
        prefix = address_text(host, port) if port else address_text(host, 0).removesuffix("0")
        return any(
            entry in (host, prefix) or (not port and entry.startswith(prefix))
            for entry in self._machine.options.get(HOSTS_KEY)
        )


def lacks_deadline(spec: Spec) -> bool:
    """Returns whether a rule runs for late files, but not for the misses before them."""
    return FILE_LATE in triggers_of(spec) and FILE_MISSED not in spec["on"]


def reports_misses(others: Iterable[Spec], spec: Spec) -> bool:
    """Returns whether one of the other rules runs for every miss that the conditions of `spec` select."""
    return any(
        all(
            not other[key] or (spec[key] and set(spec[key]) <= set(other[key]))
            for key in ("users", "groups", "folders")
        )
        for other in others
        if FILE_MISSED in triggers_of(other)
    )


def _takes_files(spec: Spec) -> bool:
    return any(
        action in ("move", "rename", "delete") and options.get("file") != "result"
        for action, options in references.actions_of(spec)[: len(spec["actions"])]
    )


def _servers(options: Mapping[str, str]) -> Iterator[tuple[str, int]]:
    """The hosts that an action connects to, spelled as in the allowed hosts, with their ports or 0."""
    with suppress(ValueError):
        if "url" in options:
            url = urlsplit(options["url"])
            yield allowed_addresses.canonical_host(url.hostname or ""), url.port or _URL_PORTS.get(url.scheme, 0)
        for server in filter(None, options.get("server", "").split(",")):
            host, port = allowed_addresses.server_of(server, 0)
            yield allowed_addresses.canonical_host(host), port
