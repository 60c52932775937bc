"""Reads the example's configuration, and selects the parts that need no other server."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftmft.node.config.yaml_file import read_document

FILE = Path(__file__).with_name("site.yaml")
# These name what is local, so that an addition to the file cannot make a test cluster contact another host.
LOCAL_SECTIONS = {
    "options",
    "folders",
    "groups",
    "users",
    "as2_identities",
    "as2_partners",
    "rules",
    "expectations",
    "retention",
}
LOCAL_ACTIONS = {"copy", "move", "rename", "delete", "zip", "unzip", "convert"}


def local_parts() -> tuple[dict[str, Any], list[str]]:
    """Returns a document for `apply`, and the names of the sections and rules that it omits."""
    whole = read_document(FILE.read_bytes(), FILE.name)
    local = {name: section for name, section in whole.items() if name in LOCAL_SECTIONS}
    local["rules"] = {name: rule for name, rule in whole["rules"].items() if _is_local(rule)}
    job_users = {job["user"] for job in whole["jobs"].values()}
    local["users"] = {name: user for name, user in whole["users"].items() if name not in job_users}
    omitted_rules = ", ".join(name for name in whole["rules"] if name not in local["rules"])
    return local, [*(name for name in whole if name not in local), f"the rules {omitted_rules}"]


def _is_local(rule: dict[str, Any]) -> bool:
    return all(line.split()[0] in LOCAL_ACTIONS for line in rule["actions"] + rule.get("on_failure", []))
