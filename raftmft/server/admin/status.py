"""The status document of a node, as the API, the panel and the metrics report it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from raftmft.features.backup.health import describe_targets, has_good_backup
from raftmft.features.backup.key_export import key_export_status
from raftmft.node.host.clock import now_ms
from raftmft.node.members.paused import describe_pause
from raftmft.node.members.status import describe
from raftmft.server.admin.context import NodeContext
from raftmft.server.attention.authority import authority_attention
from raftmft.server.attention.entries import attention


def status_of(node: NodeContext) -> dict[str, Any]:
    """Describes the members and their content, and adds what is wrong with the configuration and what needs
    attention.
    """
    machine = node.state.machine
    broken = node.configuration_monitor.problems()
    facts = replace(node.view.facts(), broken_rules=broken.rules)
    problems = attention(machine, node.outages, broken, now_ms(), node.symlink_monitor.blocked)
    problems += authority_attention(machine, node.authority, now_ms())
    status: dict[str, Any] = describe(facts) | {
        "attention": [entry._asdict() for entry in problems],
        "outdated_workers": node.worker_settings.outdated(),
        "paused": describe_pause(machine),
        "partial_bytes": machine.catalog.total_partial_bytes(),
        "backups": describe_targets(machine, now_ms()),
        "key_export": key_export_status(machine.settings, has_good_backup(machine))}
    status |= node.restoring.describe()
    if status["restore"]:
        status["reasons"].append(status["restore"]["text"])
        status["can_lose"]["disks"] = 0  # without the backup
        status["verdict"] = "degraded" if status["verdict"] == "ok" else status["verdict"]
    of_targets = [warning for target in status["backups"] for warning in target["warnings"]]
    for warning in filter(None, [*of_targets, status["key_export"]["warning"]]):
        status["reasons"].append(warning)
        status["configuration_warnings"].append(warning)
    return status
