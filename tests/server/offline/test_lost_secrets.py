"""A restore without a key export names every kind of secret that it loses."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftmft.cli.backup.restore_review import describe, difference_lines
from raftmft.core.audit.commands import AuditKeySet, SyslogSet
from raftmft.server.offline.comparison import lost_secrets, report
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

SITE = """
directories: {corp: {servers: ldaps://ldap.invalid, base: dc=x, bind_dn: cn=r, bind_password: {file: s}}}
oidc: {issuer: https://staff.invalid, client_id: x, grants: a=admin, client_secret: {file: s}}
user_oidc: {issuer: https://users.invalid, client_id: x, claim: email, client_secret: {file: s}}
as2_identities: {company: {id: COMPANY}}
as2_partners: {shop: {id: SHOP, identity: company}}
connections:
  bank: {url: ftps://us@bank.invalid, password: {file: s}}
  shop: {url: https://shop.invalid/as2, as2_partner: shop}
mail: {server: mail.invalid, from: files@example.com, user: files, password: {file: s}}
acme: {names: [files.example], directory: https://ca.invalid/dir}
rules:
  plain: {on: upload, actions: delete}
  hook: {on: upload, actions: delete, on_failure: webhook url=https://hook.invalid secret=@s}
"""


def restored(cluster: Cluster) -> report.Differences:
    return report.of_file(Path(cluster.machine.path), cluster.settings, has_new_host_key=True)


async def test_the_report_names_the_owners_of_lost_secrets(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    cluster.provide("s", "a long enough secret")
    await cluster.apply_file(SITE)
    cluster.ok(SyslogSet("logs.invalid:6514", sealed_identity=b"sealed"))
    cluster.ok(AuditKeySet("public", b"sealed"))
    found = restored(cluster)
    for lines in (difference_lines(found), found.remembered(apply=False), describe(found, False)["lost_secrets"]):
        assert [
            words
            for words in (
                "(corp)",
                "staff.invalid",
                "users.invalid",
                "(company)",
                "(bank)",
                "mail server",
                "ACME",
                "(hook)",
                "logs.invalid",
                "audit key",
            )
            if words not in str(lines)
        ] == []


def test_a_state_without_secrets_loses_none(tmp_path: Path) -> None:
    assert restored(Cluster(tmp_path)).secrets == []


def test_every_table_with_a_sealed_column_is_reported(tmp_path: Path) -> None:
    tables = Cluster(tmp_path).machine.catalog.rows("SELECT tbl_name FROM sqlite_master WHERE instr(sql, 'sealed')")
    reported = {re.findall(r"FROM (\w+)", query)[0] for query, _, _ in lost_secrets.IN_TABLES}
    assert {name for (name,) in tables} - reported == {"totp", "gateways"}, "only these have sentences elsewhere"
