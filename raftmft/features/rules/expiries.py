"""Finds the PGP keys and CA certificates in the actions of enabled rules.

PGP keys are sealed and only gpg can read them, so the result for each version of a rule is kept in memory.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.machine.state_machine import Machine
from raftmft.errors import RaftmftError
from raftmft.features.rules.actions.gpg import temporary_gpg
from raftmft.features.rules.actions.gpg_status import Key
from raftmft.features.rules.specs import ACTION_LISTS, opened
from raftmft.node.api.attention import clipped_error, command_for, named
from raftmft.node.api.expiries import Expiry, ExpirySearch, certificates_of
from raftmft.node.config.view import read_view
from raftmft.node.egress.errors import Failed
from raftmft.node.keys.vault import Sealer

GPG_LIMIT_S = 30.0
_CANDIDATES = """SELECT name, version FROM rules CROSS JOIN rule_specs USING (version)
    WHERE instr(spec, 'crypt ') OR instr(spec, 'BEGIN CERTIFICATE')"""
_CAPABILITIES = {"key": "e", "signer": "s"}
_PARTNERS = "Ask the partner for the renewed key."
_OWN = "Renew your key, and send the partner its public part."
_FIXES = {"encrypt": {"key": _PARTNERS, "signer": _OWN}, "decrypt": {"key": _OWN, "signer": _PARTNERS}}


class RuleExpiries:
    """Examines each version of a rule once."""

    def __init__(self, machine: Machine, vault: Sealer) -> None:
        self._machine = machine
        self._vault = vault
        self._known: dict[tuple[str, int], list[Expiry]] = {}

    async def find(self, search: ExpirySearch) -> None:
        """Adds the items of all rules."""
        rules = await read_view(search.path, lambda view: view.rows(_CANDIDATES))
        self._known = {rule: self._known[rule] for rule in rules if rule in self._known}
        keys: dict[bytes, list[Key]] = {}
        unchecked: dict[str, list[str]] = {}
        async for rule in Walk().over(rules, QUERY_COST):
            reason = "this node is still reading the keys; try again in a few minutes"
            if rule not in self._known and trio.current_time() < search.deadline_s:
                try:
                    with trio.move_on_after(GPG_LIMIT_S):
                        self._known[rule] = await self._examine(rule[0], rule[1], keys)
                except (Failed, RaftmftError, ValueError) as error:
                    reason = clipped_error(str(error))
            if rule in self._known:
                search.add(self._known[rule])
            else:
                unchecked.setdefault(reason, []).append(rule[0])
        search.unchecked += [f"{named('rule', names)}: {reason}" for reason, names in unchecked.items()]

    async def _examine(self, rule: str, version: int, keys: dict[bytes, list[Key]]) -> list[Expiry]:
        """`keys` has the listings of this search, because many rules share the site's own key."""
        found = []
        command = command_for("rule set", rule)
        for stored in self._actions(version):
            await trio.lowlevel.checkpoint()  # Parsing a line with certificates takes milliseconds.
            action, _, options = opened(stored)
            found += certificates_of("rule", rule, options.get("ca", ""), command)
            for option, fix in _FIXES.get(action, {}).items():
                if not (text := opened(stored, self._vault)[2][option]):
                    continue
                if (digest := hashlib.sha256(text.encode()).digest()) not in keys:
                    async with temporary_gpg("") as gpg:
                        keys[digest] = await gpg.show_keys(option, text)
                found += [
                    Expiry(
                        "pgp-key",
                        "rule",
                        rule,
                        f"PGP key {key.key_id} ({action} {option}=)",
                        1000 * key.end_s(_CAPABILITIES[option]),
                        fix,
                        command,
                    )
                    for key in keys[digest]
                ]
        return list(dict.fromkeys(found))

    def _actions(self, version: int) -> Iterator[dict[str, str]]:
        for (text,) in self._machine.catalog.rows("SELECT spec FROM rule_specs WHERE version = ?", version):
            if (spec := json.loads(text)).get("enabled", True):
                yield from (stored for actions in ACTION_LISTS for stored in spec.get(actions, ()))
