"""The hand-written lists in the operations manual name everything that the code declares."""

from __future__ import annotations

import dataclasses
import functools
import re
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from raftmft.core import commands
from raftmft.core.command import by_wire_number
from raftmft.core.levels import CURRENT, PREVIOUS_RELEASE
from raftmft.node.config.common.values import REFERENCE
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.children import INHERITED
from raftmft.server.documents.left_out import LEFT_OUT
from raftmft.server.documents.model import SECTIONS, schema
from raftmft.server.features import FEATURES
from tests.support.manual.fences import CHECKOUT

pytestmark = pytest.mark.slow

CONNECTS = (
    "from raftmft.outbound",
    "from raftmft.node.egress",
    ".connect(",
    "sock_connect(",
    "open_tcp_stream(",
    "create_connection(",
    "open_connection(",
    "urlopen(",
    "await connect(",
)
DESTINATIONS = {
    "features/accounts": ["OpenID Connect"],
    "features/acme": ["ACME"],
    "features/as2": ["asynchronous receipts"],
    "features/audit": ["syslog"],
    "features/backup": ["backup targets"],
    "features/connections": ["partners' servers"],
    "features/mail": ["mail server", "OAuth"],
    "features/pulls": ["pull jobs"],
    "features/rules": ["destinations", "scanners"],
    "node/auth": ["LDAP", "OpenID Connect"],
    "protocols/ftp": ["active mode"],
    "repository": ["backup targets"],
    "server/auto": ["Kubernetes"],
    "server/autoscaling": ["Kubernetes"],
    "server/doctor": ["doctor"],
    "server/panel": ["OpenID Connect"],
    "traces.py": ["trace collector"],
    "features/gateways": ["gateways"],
}
"""The manual's words for what each package connects to."""
NO_OUTSIDE_DESTINATION = {
    "cli",
    "cluster",
    "gateway",
    "node/egress",
    "node/host",
    "node/keys",
    "node/runtime",
    "outbound",
    "server/offline",
    "transport",
    "worker",
}
"""These are not part of a node, connect only within the cluster, or connect on behalf of other packages."""
STORED_SECRETS = {
    "features/accounts": ["one-time codes", "LDAP", "OpenID Connect"],
    "features/acme": ["ACME"],
    "features/as2": ["AS2"],
    "features/audit": ["audit key", "syslog"],
    "features/backup": ["backup targets"],
    "features/connections": ["connections"],
    "features/gateways": ["gateways"],
    "features/mail": ["mail server"],
    "features/rules": ["rules", "PGP"],
    "features/share_links": ["unsent mail"],
    "node/auth": ["LDAP"],
    "node/config": [],
    "node/listener": ["RSA key"],
    "server/admin": ["OpenID Connect"],
    "server/panel": ["one-time codes"],
}
"""The manual's words for the secrets that each package encrypts."""
SUBJECTS = {
    "audit": "audit log",
    "backup": "backups",
    "expectations": "expected files",
    "fs": "files",
    "identity": "accounts",
    "members": "cluster",
    "pulls": "pull jobs",
    "recalls": "files",
    "renaming": "accounts",
    "restore": "backups",
    "revocation": "accounts",
    "web_accounts": "web accounts",
}
"""The packages of core/ that have another name in the manual."""
SETTINGS_OF_0_6 = {
    "name",
    "advertise",
    "listen",
    "sftp_port",
    "peer_port",
    "gossip_port",
    "admin_listen",
    "admin_port",
    "workers",
    "segment_mib",
    "drain_timeout_s",
    "log_level",
    "log_format",
    "log_file",
    "zone",
    "heal",
    "enforce_zone",
    "admin_url",
    "admin_certificate",
    "admin_key",
    "traces_endpoint",
    "stop_notice_s",
    "commands",
    "command_user",
    "directories",
    "https_port",
    "https_certificate",
    "https_key",
    "https_rsa_certificate",
    "https_rsa_key",
    "ftp_port",
    "ftp_implicit_port",
    "ftp_passive_ports",
    "ftp_advertise",
    "certificate_names",
    "proxy",
    "proxy_password_file",
    "proxy_bypass",
    "wrap_secret",
    "old_wrap_secret",
}


def section(page: str, title: str) -> str:
    """Returns the text from a heading to the next one."""
    return (CHECKOUT / "docs" / page).read_text().split(f"# {title}\n")[1].split("\n#")[0]


def table(text: str, column: str) -> list[list[str]]:
    """Returns the cells of the table that has this column, without its header."""
    (found,) = [block for block in text.strip().split("\n\n") if f"| {column} |" in block.partition("\n")[0]]
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in found.splitlines()[2:]]


def spans(*texts: str) -> set[str]:
    return {span for text in texts for span in re.findall(r"`([^`]+)`", text)}


def missing(phrases: Iterable[str], text: str) -> list[str]:
    visible = " ".join(re.sub(r"\]\(.*?\)|\[", "", text).lower().split())
    return [phrase for phrase in phrases if phrase.lower() not in visible]


@functools.cache
def sources(pattern: str) -> dict[tuple[str, ...], str]:
    root = CHECKOUT / "raftmft"
    return {path.relative_to(root).parts: path.read_text() for path in root.glob(pattern)}


def packages_with(*snippets: str) -> set[str]:
    code = {parts: text.replace("sqlite3.connect(", "") for parts, text in sources("**/*.py").items()}
    return {
        "/".join(parts[:2]) if parts[0] in ("features", "node", "protocols", "server") else parts[0]
        for parts, text in code.items()
        if any(snippet in text for snippet in snippets)
    }


def secret_fields(part: Any, field: str = "") -> Iterator[str]:
    """Yields the fields that accept a reference to a secret, in a part of the document's JSON Schema."""
    if not isinstance(part, dict):
        return
    if part.get("properties") == REFERENCE["properties"]:
        yield field
    definition = schema()["$defs"].get(part.get("$ref", "").rpartition("/")[2])
    for inner in (definition, part.get("items"), part.get("additionalProperties"), *part.get("anyOf", ())):
        yield from secret_fields(inner, field)
    for name, inner in part.get("properties", {}).items():
        yield from secret_fields(inner, name)


def test_every_outbound_connection_is_listed() -> None:
    assert packages_with(*CONNECTS) - NO_OUTSIDE_DESTINATION == set(DESTINATIONS), "update security.md and this test"
    rows = table(section("reference/security.md", "Outbound connections and programs"), "Purpose")
    assert not missing((word for words in DESTINATIONS.values() for word in words), " ".join(row[1] for row in rows))


def test_the_variables_that_child_processes_inherit_are_listed() -> None:
    text = section("reference/security.md", "Outbound connections and programs")
    assert spans(text.split("inherit only")[1]) == set(INHERITED)


@pytest.mark.parametrize(
    ("page", "title"), [("reference/security.md", "Secrets and keys"), ("operations/keys.md", "A stolen host")]
)
def test_every_stored_secret_is_listed(page: str, title: str) -> None:
    assert packages_with("vault.seal(", "keyring.seal(", "plan.sealed(") == set(STORED_SECRETS), f"update {page}"
    text = section(page, title)
    assert not missing((word for words in STORED_SECRETS.values() for word in words), text)


def test_the_names_that_metrics_reveal_are_listed() -> None:
    warning = section("operations/monitoring.md", "Open the admin port").split("**")[1]
    assert not missing((feature.labeled.label.replace("_", " ") for feature in FEATURES if feature.labeled), warning)


def test_the_counters_that_must_not_be_summed_are_listed() -> None:
    counters = [
        item
        for feature in FEATURES
        for item in {**feature.counters, **(feature.labeled.counters if feature.labeled else {})}.items()
    ]
    listed = section("reference/status.md", "Counters").split("Do not sum")[1]
    shared = {f"raftmft_{name}_total" for name, text in counters if "this node" not in text}
    assert spans(listed) == shared, 'the help of a counter that belongs to one node must say "this node"'


def test_the_settings_to_remove_before_a_rollback_are_listed() -> None:
    added = {field.name for field in dataclasses.fields(Settings)} - SETTINGS_OF_0_6
    assert added <= spans(section("operations/upgrade.md", "Feature levels and rollback"))


@pytest.mark.parametrize("level", range(PREVIOUS_RELEASE + 1, CURRENT.newest + 1))
def test_a_feature_level_lists_every_subject_with_new_commands(level: int) -> None:
    packages = {
        command.__module__.split(".")[2]
        for command in by_wire_number(vars(commands).values()).values()
        if command.feature_level == level
    }
    rows = table(section("reference/feature-levels.md", "What each level enables"), "Enables")
    enables = " ".join(text for number, _, text in rows if number == str(level))
    assert not missing((SUBJECTS.get(package, package) for package in packages), enables)


def test_every_section_of_the_document_is_listed_with_its_role() -> None:
    rows = table(section("reference/configuration.md", "Sections"), "Role")
    assert {name: role for names, role in rows for name in spans(names)} == {
        name: "admin" if one.needs_admin else "operator" for name, one in SECTIONS.items()
    }


def test_every_secret_field_of_the_document_is_listed() -> None:
    rows = table(section("reference/configuration.md", "Secrets"), "Secret fields")
    assert {(name, field) for names, fields in rows for name in spans(names) for field in spans(fields)} == {
        (name, field) for name in SECTIONS for field in secret_fields(schema()["properties"][name])
    }


def test_every_table_that_an_export_omits_is_listed() -> None:
    assert not missing((one.what for one in LEFT_OUT), section("reference/configuration.md", "What is not exported"))


def test_every_kind_of_problem_in_the_status_is_listed() -> None:
    """The node computes some kinds, so the panel's tables of them are searched too."""
    in_node = {
        kind
        for text in sources("**/*.py").values()
        if "api.attention" in text
        for kind in re.findall(r'\bEntry\(\s*"([\w-]+)"', text)
    }
    in_panel = {
        kind
        for text in (sources("web/attention.js") | sources("web/features/*/pages.js")).values()
        for kind in re.findall(r'([\w-]+)"?: \["(?:bad|warn)"', text)
    }
    not_in_status = {"pending-files", "user-quota", "folder-quota", "backups", "paused"}
    rows = table(section("reference/status.md", "Problems"), "Kind")
    assert spans(*(row[0] for row in rows)) == (in_node | in_panel) - not_in_status


def test_every_tab_of_the_panel_is_listed() -> None:
    scripts = "\n".join(sources("web/**/*.js").values())
    tabs = re.findall(r'\b([\w-]+)"?: \{ component: \w+, section:', scripts)
    titles = dict(re.findall(r'([\w-]+)"?: "(.*?)"', " ".join(re.findall(r"\bpages: \{([^}]*)", scripts))))
    rows = table(section("operations/panel.md", "Pages"), "Tab")
    assert tabs
    assert not missing((titles[tab] for tab in tabs), " ".join(tab or menu for menu, tab, _ in rows))
