"""The lines of `raftmft status` about backup targets."""

from __future__ import annotations

from typing import Any

from raftmft.text.ages import age_text


def backup_lines(status: dict[str, Any]) -> list[str]:
    """Returns a line for each target. Their warnings are among the reasons of the status."""
    lines = [_target_line(target) for target in status.get("backups", [])]
    if not lines:
        lines.append("no backup target is configured (see raftmft backup target add --help)")
    return lines


def _target_line(target: dict[str, Any]) -> str:
    age_s = target["age_seconds"]
    job = target["running"]
    parts = ["no good backup yet" if age_s is None else f"last good backup {age_text(age_s)} ago"]
    if not target["schedule"]:
        parts.append("no schedule")
    if period_s := target["verify_every_s"]:
        parts.append(f"content is verified every {age_text(period_s)}")
    if job is not None:
        parts.append(f"{job['kind']} in progress" + (f" on {job['member']}" if job["member"] else ""))
    return f"backup target {target['name']}: {', '.join(parts)}"
