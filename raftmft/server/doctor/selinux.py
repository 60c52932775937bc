"""Checks the SELinux domain of the node. On a host without SELinux, there are no findings."""

from __future__ import annotations

import os
import re
import subprocess

from raftmft.node.api.finding import Finding, judged
from raftmft.node.host import selinux

SYSTEMCTL_LIMIT_S = 5.0
ENTRY_TYPES = ("bin_t", "usr_t")
"""A program with one of these labels leaves systemd's domain, as does one with a policy of its own (*_exec_t)."""


def of_process() -> list[Finding]:
    """Checks the running node."""
    if not (domain := selinux.domain()):
        return []
    if domain == selinux.WRONG_DOMAIN:
        return [_wrong(selinux.PROBLEM)]
    return [judged("SELinux", f"the node runs in {domain}", "")]


def of_unit() -> list[Finding]:
    """Checks the program that systemd would start, because a node in the wrong domain cannot open its admin socket."""
    if not selinux.domain():
        return []
    try:
        unit = subprocess.run(
            ["systemctl", "show", "--property=ExecStart,SELinuxContext", "raftmft.service"],
            capture_output=True,
            text=True,
            timeout=SYSTEMCTL_LIMIT_S,
        ).stdout
        program = re.search(r"(?m)^ExecStart=\{ path=(.*?) ;", unit)
        if not program or re.search(r"(?m)^SELinuxContext=.", unit):
            return []
        label = selinux.type_in(os.getxattr(program[1], "security.selinux").decode())
    except OSError, ValueError, subprocess.TimeoutExpired:
        return []
    if label in ENTRY_TYPES or label.endswith("_exec_t"):
        return []
    return [_wrong(f"{program[1]} is labeled {label}, so the service cannot leave the domain {selinux.WRONG_DOMAIN}")]


def _wrong(text: str) -> Finding:
    return judged("SELinux", text, selinux.ADVICE, warning=True, problem=selinux.is_enforcing())
