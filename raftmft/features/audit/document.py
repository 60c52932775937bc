"""Exports and plans the section syslog."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.archive import Receiver
from raftmft.core.audit.commands import SyslogSet
from raftmft.core.identity.access.fields import Fields, told
from raftmft.errors import ConfigError
from raftmft.features.audit.model import SyslogInFile
from raftmft.features.audit.syslog import IDENTITY, tls_context
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences, filled
from raftmft.node.config.sections import Export, reference


def export_receiver(export: Export) -> Fields:
    """Returns the section."""
    if (receiver := export.stored.receiver) is None:
        return {}
    return receiver_fields(receiver) | ({"identity": reference("syslog")} if receiver.sealed_identity else {})


def plan_all(plan: ConfigPlan) -> None:
    """Plans the section."""
    given = plan.section("syslog")
    with about("syslog"):
        _plan_syslog(plan, given)


def receiver_fields(receiver: Receiver) -> Fields:
    """Returns the fields of the model `Syslog`."""
    return {"address": receiver.address, "ca": receiver.ca, "format": receiver.format}


def _plan_syslog(plan: ConfigPlan, given: Fields) -> None:
    present = plan.stored.receiver
    if not given and present is not None and plan.prunes("syslog"):
        plan.add(Phase.PROTECTIONS, SyslogSet("", actor=plan.actor))
        plan.describe("remove", "syslog", present.address)
        plan.lose("remove syslog", ["the audit log is no longer sent there"])
    if not given or plan.skips("syslog", "receiver", present is not None):
        return
    wanted = SyslogInFile.complete(filled(given))
    identity = wanted.pop("identity")
    before = receiver_fields(present) if present else {}
    try:
        tls_context(wanted["ca"], (plan.secret(identity) or "").encode())
    except ConfigError as error:
        raise ValueError(str(error)) from None
    stored = present.sealed_identity if present else b""
    sealed = stored if identity is None else plan.sealed(IDENTITY, identity, stored, is_new=present is None)
    if sealed is None:
        plan.warn(
            f"the audit log is not sent to syslog, because the client certificate is missing; provide "
            f"{identity} and apply again"
        )
    elif wanted != before or sealed != stored:
        # A first receiver also gets the records of this plan.
        after = None if present else plan.stored.view.rows("SELECT applied FROM clock")[0][0]
        plan.add(
            Phase.PROTECTIONS, SyslogSet(wanted["address"], wanted["ca"], sealed, wanted["format"], after, plan.actor)
        )
        plan.describe(
            "change" if present else "add",
            "syslog",
            wanted["address"],
            differences(before, wanted, is_new=present is None, text=_text) or ["a new client certificate"],
        )


def _text(field: str, value: Any) -> str:
    return "(PEM)" if field == "ca" else told(field, value)
