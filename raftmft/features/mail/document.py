"""Exports and plans the section mail."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from raftmft.core.identity.access.fields import Fields, told
from raftmft.core.mail.commands import MailServerSet
from raftmft.core.mail.server import StoredServer, stored_server
from raftmft.features.mail import model
from raftmft.features.mail.impact import STOPS
from raftmft.node.config.common.references import SecretReference
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences, filled
from raftmft.node.config.sections import SECRETS, Export, reference, without_defaults

SECTION = "mail"
KIND = "mail server"


def export_server(export: Export) -> Fields:
    """Returns the section."""
    if (stored := stored_server(export.stored.settings)) is None:
        return {}
    return without_defaults(_fields(stored.spec), model.MailServer.defaults()) | {
        name: reference(f"mail/{name}") for name in stored.spec["secrets"]
    }


def omitted_secrets(export: Export) -> Iterator[str]:
    """Yields a line if the server has secrets."""
    if (stored := stored_server(export.stored.settings)) is not None and stored.spec["secrets"]:
        yield f"secrets of the mail server: for another cluster, provide the files in {SECRETS}/mail/"


def plan_all(plan: ConfigPlan) -> None:
    """Plans the section."""
    given = plan.section(SECTION)
    before = stored_server(plan.stored.settings)
    if not given and before is not None and plan.prunes(SECTION):
        plan.add(Phase.REMOVED_CONNECTIONS, MailServerSet("", actor=plan.actor))
        plan.describe("remove", KIND, before.spec["server"])
        plan.lose(f"remove {KIND}", [f"{STOPS}, nor is that of rules without a server of their own"])
    if given and not plan.skips("mail", "server", before is not None):
        with about(SECTION):
            _plan_server(plan, before, filled(given))


def _plan_server(plan: ConfigPlan, before: StoredServer | None, given: Fields) -> None:
    """A section without any secret keeps the stored ones. Otherwise it lists all that the server is to have."""
    fields = model.MailServer.defaults() | model.MailServerInFile.read(given)
    references = {name: fields.pop(name) for name in model.SECRETS if name in fields}
    values = {name: (text := plan.secret(one)) and model.read_secret(name, text) for name, one in references.items()}
    spec = model.changed(before.spec if before and not references else {}, fields, values)
    sealed = _sealed(plan, before, spec, {name: value for name, value in values.items() if value}, references)
    if before is None or (spec, sealed) != before:
        plan.add(Phase.CONNECTIONS, MailServerSet(json.dumps(spec), sealed, plan.actor))
        words = differences(_fields(before.spec if before else {}), _fields(spec), is_new=before is None, text=_text)
        if before is not None and sealed != before.sealed:
            words.append("new secrets" if sealed else "no secrets")
        plan.describe("change" if before else "add", KIND, spec["server"], words)


def _sealed(
    plan: ConfigPlan,
    before: StoredServer | None,
    spec: Fields,
    values: dict[str, str],
    references: dict[str, SecretReference],
) -> bytes:
    opened = plan.keyring.peek(model.SEALED_AS, before.sealed) if before else None
    stored = json.loads(opened) if opened else {}
    known = (stored if before and model.has_same_receiver(before.spec, spec) else {}) | values
    if lacking := [name for name in spec["secrets"] if name not in known]:
        sources = " and ".join(str(references.get(name, name)) for name in lacking)
        if before is not None and (stored or not before.spec["secrets"]):
            raise ValueError(f"this change needs the secrets; provide {sources}")
        plan.warn(f"the mail server lacks its secrets, so no mail is sent; provide {sources} and apply again")
        return before.sealed if before and model.has_same_receiver(before.spec, spec) else b""
    if not (secrets := {name: known[name] for name in spec["secrets"]}):
        return b""
    if before is not None and secrets == stored:
        return before.sealed
    return plan.keyring.seal(model.SEALED_AS, json.dumps(secrets).encode())


def _fields(spec: Fields) -> Fields:
    return {name: spec.get(name, default) for name, default in model.MailServer.defaults().items()}


def _text(field: str, value: Any) -> str:
    return "(certificates)" if value and field == "ca" else told(field, value) if value else "none"
