"""Gives every page of the panel something to show, with names as long as those of real companies."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from tests.support.browser.people import Person, invite
from tests.support.browser.steps import client
from tests.support.clients.https import Session
from tests.support.cluster import share_links
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.core.machine_world import key_line

USER = "accounts.payable@northern-logistics.example.org"
GROUP = "suppliers_central_europe_retail"
FOLDER = "purchase_orders_central_europe"
RULE = "forward_purchase_orders_to_erp"
JOB = "fetch_daily_account_statements"
CONNECTION = "clearing_bank_production_sftp"
EXPECTATION = "daily_remittance_advice_retail"
TARGET = "second_data_center_archive_nas"
FILE = "REMADV_NorthernLogistics_20270131_000482_corrected_final.xml"
DIRECTORY = f"/{USER}/outgoing_remittance_advice"
_PASSWORD = "a long password 1"


def _ask(admin: Person, method: str, path: str, /, **body: Any) -> Any:
    answer = admin.ask(method, f"/api/v1/{path}", body or None)
    assert answer.status == 200, answer.body
    return answer.json


def _configure(cluster: Cluster, admin: Person, partner: Any, closed_address: str, scratch: Path) -> None:
    _ask(
        admin,
        "POST",
        "apply",
        document={
            "folders": {FOLDER: {"quota_bytes": 50 << 30}},
            "groups": {GROUP: {"max_sessions": 20, "grants": [{"folder": FOLDER, "rights": "all"}]}},
        },
    )
    cluster.run(
        "user",
        "add",
        USER,
        "--group",
        GROUP,
        "--protocols",
        "all",
        "--links",
        "share,request",
        "--names",
        "!*.exe",
        "--display-name",
        "Northern Logistics and Freight Forwarding Ltd",
        "--email",
        "electronic.invoicing@northern-logistics.example.org",
        "--expires",
        f"{datetime.now(UTC) + timedelta(days=5):%Y-%m-%d}",
        "--password-stdin",
        input=_PASSWORD.encode(),
    )
    _ask(admin, "POST", f"users/{USER}/keys", key=f"{key_line(8)} {USER}")
    _ask(admin, "PATCH", "retention", path=f"/{USER}", versions=1, trash_s=3600)
    _ask(admin, "POST", "bans", network="2001:db8:1234:5678::/64", ttl_s=3600)
    _ask(admin, "POST", "admin-tokens", name="monitoring_second_data_center", role="operator")
    _ask(admin, "POST", "user-cas", name="corporate_ssh_authority_2027", key=key_line(7))
    invite(cluster, "service.desk@head-office.example.org", "manager")
    cluster.run("config", "set", "rules.allowed_hosts", f"{partner.address},{closed_address}")
    cluster.run("connection", "add", CONNECTION, *partner.arguments)
    cluster.run(
        "rule",
        "add",
        RULE,
        "--on",
        "upload",
        "--names",
        "REMADV_*",
        "--user",
        USER,
        "--attempts",
        "1",
        "--do",
        f"webhook url=http://{closed_address}/interfaces/purchase_orders",
    )
    cluster.run(
        "rule",
        "add",
        "scan_incoming_office_documents",
        "--on",
        "inspect",
        "--names",
        "*.doc",
        "--hold",
        "--do",
        f"icap url=icap://{closed_address}/scan",
    )
    cluster.run("expect", "add", EXPECTATION, "--user", USER, "--names", "REMADV_*", "--collect-within", "1s")
    partner.put(f"out/{FILE}", b"x", mtime=1_700_000_000)
    _ask(
        admin,
        "POST",
        "jobs",
        name=JOB,
        connection=CONNECTION,
        user=USER,
        stable_for_s=0,
        to="/daily_account_statements",
        **{"from": "out"},
    )
    _ask(admin, "POST", f"jobs/{JOB}/run")
    (scratch / TARGET).mkdir()
    _ask(admin, "POST", "backup-targets", name=TARGET, location=str(scratch / TARGET), passphrase=_PASSWORD * 2)
    cluster.run("gateway", "add", "dmz-second-data-center-1", "--address", closed_address)


@contextmanager
def long_names(
    cluster: Cluster, admin: Person, partner: Any, closed_address: str, scratch: Path
) -> Iterator[list[str]]:
    """Yields the places of the items' own pages, while clients are connected. Nothing listens at `closed_address`."""

    def first(path: str, key: str) -> Any:
        return wait_for(path, lambda: _ask(admin, "GET", path)[key])[0]["id"]

    _configure(cluster, admin, partner, closed_address, scratch)
    inside = DIRECTORY.removeprefix(f"/{USER}")
    url = f"/files{inside}/{FILE}"
    with Session(cluster, "n1", auth=(USER, _PASSWORD)) as user, client(cluster):
        assert user.put(f"{url}?parents", data=b"1").ok and user.delete(url).ok
        assert user.put(url, data=b"2").ok and user.put(url, data=b"3").ok and user.put(f"{url}.doc", data=b"4").ok
        assert not user.put(f"{url}.exe", data=b"5").ok
        _, link = share_links.create(user, inside)
        with Session(cluster, "n1", auth=(USER, "wrong")) as refused:
            assert not refused.get(url).ok
        named = {
            "user": USER,
            "sheet": USER,
            "group": GROUP,
            "folder": FOLDER,
            "rule": RULE,
            "rule-editor": RULE,
            "job": JOB,
            "connection": CONNECTION,
            "expectation": EXPECTATION,
            "target": TARGET,
            "member": "n1",
        }
        numbered = {
            "link": link,
            "event": first("events?state=failed", "events"),
            "transfer": first("transfers?name=*.xml", "transfers"),
            "pending-file": first("inspections", "held"),
        }
        first("misses", "misses")
        yield [
            *(f"{page}?name={name}" for page, name in named.items()),
            *(f"{page}?id={number}" for page, number in numbered.items()),
            f"files?path={DIRECTORY}",
            f"files?path={DIRECTORY}&view=trash",
            f"file?path={DIRECTORY}/{FILE}",
            f"file?path={DIRECTORY}/{FILE}&view=versions",
            f"reports?user={USER}",
            "client-cas",
        ]
