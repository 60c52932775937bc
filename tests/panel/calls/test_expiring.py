"""The call "Why did nobody warn us?"."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, faults_in_soak
from tests.support.browser.inputs import Inputs
from tests.support.browser.people import Person
from tests.support.browser.steps import ONE_NODE, row, visit
from tests.support.cluster.harness import wait_for

OTHER = "accounts-payable.northern-region@partner.example.com"


@ONE_NODE
@pytest.mark.timings({"features.expiring.feature.EVERY_S": 0.5})
def test_the_front_page_warns_and_an_expired_account_is_extended(page, cluster):
    cluster.run("user", "add", OTHER, "--expires", "5d")
    cluster.run("user", "set", "demo", "--expires", "2s")
    wait_for("the expiry", lambda: cluster.sftp("n1", "ls", check=False).returncode)

    inputs = Inputs(page)
    dialog = page.get_by_role("dialog")
    inputs.click(page.get_by_role("link", name="Show what expires"))
    expect(row(page, "demo")).to_contain_text("expired")
    assert not faults_in_soak(page)
    inputs.click(page.get_by_role("button", name="Extend: demo"))
    inputs.fill(dialog.get_by_label("Expires"), "2099-01-01T00:00")
    assert not faults(page)
    inputs.click(dialog.get_by_role("button", name="Extend"))
    expect(row(page, "demo")).to_have_count(0)
    cluster.sftp("n1", "ls")
    assert cluster.run("status").returncode == 0

    desk = Person(cluster, "desk").enrolled("manager")
    cluster.run("group", "add", "partners", "--manager", "desk")
    cluster.run("user", "add", "mine", "--group", "partners", "--expires", "5d")
    assert [item["name"] for item in desk.ask("GET", "/api/v1/expiring?within=9999d").json["items"]] == ["mine"]
    assert desk.ask("GET", f"/api/v1/expiring?user={OTHER}").status == 404


@ONE_NODE
def test_a_long_list_is_paged_by_the_node_and_invitations_cause_no_warning(page, cluster):
    desk = Person(cluster, "desk").enrolled("manager")
    cluster.run("group", "add", "partners", "--manager", "desk")
    addresses = "".join(f"p{number:03}@example.org\n" for number in range(60))
    cluster.run("user", "invite", "--file", "-", "--group", "partners", input=addresses.encode())
    cluster.run("user", "invite", "demo", "--ttl", "1h")

    with page.expect_response("**/expiring?*") as response:
        visit(page, "expiring")
    assert len(response.value.json()["items"]) < 60
    page.get_by_label("Name or kind").fill("P059")
    page.keyboard.press("Enter")
    expect(row(page, "")).to_have_count(1)
    assert "expiring" not in [entry["kind"] for entry in cluster.status()["attention"]]
    pages = [desk.ask("GET", f"/api/v1/expiring?limit=45&offset={offset}").json["items"] for offset in (0, 45)]
    assert sorted(item["name"] for items in pages for item in items) == addresses.split()
