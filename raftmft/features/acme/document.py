"""Exports and plans the section acme."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from raftmft.core.acme.commands import AcmeSet
from raftmft.core.acme.state import EAB_KEY, AcmeState
from raftmft.core.identity.access.fields import Fields, told
from raftmft.features.acme import model
from raftmft.features.acme.api import DISABLING
from raftmft.node.config.common.references import SecretReference
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences, filled
from raftmft.node.config.sections import SECRETS, Export, reference, without_defaults

SECTION = "acme"
KIND = "ACME certificate"


def export_settings(export: Export) -> Fields:
    """Returns the section."""
    spec = AcmeState.read(export.stored.settings).spec
    secrets = {"eab_key": reference("acme/eab_key")} if spec.get("eab_kid") else {}
    return without_defaults(spec, model.Acme.defaults()) | secrets


def omitted_secrets(export: Export) -> Iterator[str]:
    """Yields a line if ACME is on."""
    if spec := AcmeState.read(export.stored.settings).spec:
        yield (
            "the ACME account and certificate: another cluster orders its own"
            + f", for which it needs {SECRETS}/acme/eab_key" * bool(spec["eab_kid"])
        )


def plan_all(plan: ConfigPlan) -> None:
    """Plans the section."""
    given = plan.section(SECTION)
    before = AcmeState.read(plan.stored.settings)
    if not given and before.spec and plan.prunes(SECTION):
        plan.add(Phase.REMOVED_CONNECTIONS, AcmeSet("", actor=plan.actor))
        plan.describe("remove", KIND, before.spec["names"][0])
        plan.lose(f"remove {KIND}", [DISABLING])
    if given and not plan.skips("ACME", "certificate", bool(before.spec)):
        with about(SECTION):
            _plan_settings(plan, before, filled(given))


def _plan_settings(plan: ConfigPlan, before: AcmeState, given: Fields) -> None:
    fields = model.AcmeInFile.read(given)
    secret = fields.pop("eab_key", None)
    spec = model.changed({}, fields)
    sealed = _sealed(plan, before, spec, secret)
    if (spec, sealed.hex()) != (before.spec, before.sealed_eab_key):
        plan.add(Phase.CONNECTIONS, AcmeSet(json.dumps(spec), sealed, plan.actor))
        defaults = model.Acme.defaults()
        words = differences(defaults | before.spec, defaults | spec, is_new=not before.spec, text=_text)
        plan.describe("change" if before.spec else "add", KIND, spec["names"][0], words or ["a new eab_key"])


def _sealed(plan: ConfigPlan, before: AcmeState, spec: Fields, secret: SecretReference | None) -> bytes:
    stored = bytes.fromhex(before.sealed_eab_key) if model.has_same_binding(before.spec, spec) else b""
    if (text := plan.secret(secret)) is not None:
        key = model.read_eab_key(text, spec)
        return stored if plan.keyring.peek(EAB_KEY, stored) == key else plan.keyring.seal(EAB_KEY, key)
    if spec["eab_kid"] and not stored and not before.is_bound_as(spec):
        plan.warn(f"ACME lacks the key of its external account; provide {secret or 'eab_key'} and apply again")
    return stored


def _text(field: str, value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(value)
    return "none" if value == "" else "(certificates)" if field == "ca" else told(field, value)
