"""Previews which audit records a retention period removes."""

from __future__ import annotations

from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.query import END
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.core.retention.audit_expiry import is_shorter
from raftmft.node.config.impact import Amount, Impact
from raftmft.node.config.view import ConfigView
from raftmft.text.amounts import duration_text
from raftmft.text.display import counted


def period_change(view: ConfigView, period_s: int, before_s: int, now_ms: int) -> Impact:
    """Previews a new value of `audit.delete_after_s`."""
    impact = Impact()
    if is_shorter(period_s, before_s):
        impact.warnings.append(
            f"Audit records and transfers are deleted permanently after {duration_text(period_s)}. "
            "This begins 24 hours after two keepers have made this request."
        )
        add_due(impact, view, period_s, now_ms)
    return impact


def add_due(impact: Impact, view: ConfigView, period_s: int, now_ms: int) -> None:
    """Adds the records that are older than a period. It goes by their dates, so the number is an estimate."""
    if not period_s:
        return
    through_ms = now_ms - 1000 * period_s
    ((packed,),) = view.rows("SELECT coalesce(sum(records), 0) FROM audit_packs WHERE last_ms <= ?", through_ms)
    if records := packed + AuditLog(view.db).count_unpacked(END, through_ms, END):
        impact.count("audit_records", Amount(records))
        impact.lines.append(
            f"Retention deletes about {counted(records, 'audit record')} older than "
            f"{duration_text(period_s)} once there is no legal hold."
        )


async def add_resumed_work(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
    """Adds what happens to the audit log when the pause after a restore ends."""
    if (receiver := machine.audit_archive.receiver()) is not None:
        impact.warnings.append(
            f"Sends the audit records after index {receiver.sent} to the syslog receiver {receiver.address}. After "
            f"index {pause.backup_index}, they differ from those of the old cluster. If the receiver has such records, "
            "start a new file there first, and verify the two logs separately (docs/recovery/recover-cluster.md)."
        )
    if period_s := machine.audit_expiry.period_s:
        impact.warnings.append(
            f"Deletes audit records that are older than {duration_text(period_s)}. First repeat any "
            "legal hold or longer period that was set since the backup."
        )
