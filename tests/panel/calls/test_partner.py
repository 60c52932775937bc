"""One page shows all about a partner, and the lists of many partners are searched and paged by the node."""

import json

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, faults_in_soak, too_wide
from tests.support.browser.inputs import Inputs
from tests.support.browser.steps import SHARED_TAB, row, visit
from tests.support.cluster.harness import wait_for
from tests.support.node import many_partners

pytestmark = SHARED_TAB

PARTNERS = 52
PAGE_ROWS = 50


@pytest.fixture(scope="module", autouse=True)
def partners(shared_tab):
    with many_partners.idle_server() as server:
        document = many_partners.document(range(PARTNERS), server, "0 3 29 2 *")
        document["rules"]["to-accounting"] = {"on": ["upload"], "users": ["demo"], "actions": ["copy to=/nobody/"]}
        document["jobs"]["statements"] = {"connection": "p00001", "user": "demo"}
        document["expectations"]["daily-orders"] = {"user": "demo", "names": "orders-*.csv", "schedule": "0 3 29 2 *"}
        answer = shared_tab.ann.ask("POST", "/api/v1/apply", {"document": document, "secrets": many_partners.SECRETS})
        assert answer.status == 200, answer.json
        yield


def test_one_search_shows_a_partners_problems_transfers_and_automation(page, cluster):
    cluster.run("user", "set", "demo", "--max-files", "1", "--group", "everyone")
    cluster.sftp("n1", f"put {__file__} orders-1.csv\n")
    wait_for("the transfer", lambda: b"orders-1.csv" in cluster.run("transfer", "list").stdout)
    inputs = Inputs(page)
    inputs.search("demo")
    expect(page.locator("[data-kind=user-quota]")).to_contain_text("The home directory is full")
    for text in ("orders-1.csv", "to-accounting", "statements", "daily-orders"):
        expect(row(page, text)).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    assert not faults(page) and not too_wide(page)
    inputs.click(page.get_by_role("link", name="All 11 rules"))
    expect(page.get_by_text("only what concerns demo")).to_be_visible()
    expect(row(page, "")).to_have_count(11)
    shown = cluster.run("user", "overview", "demo").stdout.decode()
    assert "is full" in shown and "and 1 more; see raftmft rule list --user demo" in shown
    for command, count in (("rule", 11), ("job", 1), ("expect", 1)):
        assert len(json.loads(cluster.run(command, "list", "--user", "demo", "-o", "json").stdout)) == count


def test_new_accounts_are_not_listed_as_unused(page, cluster):
    inputs = Inputs(page)
    inputs.menu("Users")
    inputs.select(page.get_by_label("Unused for"), "90")
    inputs.click(page.get_by_role("main").get_by_role("button", name="Search"))
    expect(page.get_by_text("raftmft user list --unused 90d")).to_be_visible()
    expect(page.locator(".list .empty")).to_be_visible()
    assert not faults(page)
    wait_for("an unused account", lambda: b"p00007" in cluster.run("user", "list", "--unused", "1s").stdout)


@pytest.mark.parametrize("name", ["rules", "jobs", "connections", "expectations", "folders"])
def test_a_long_list_loads_one_page_and_is_searched_by_the_node(page, name):
    with page.expect_response(f"**/api/v1/{name}?*") as response:
        visit(page, name)
    assert [len(rows) for rows in response.value.json().values()] == [PAGE_ROWS + 1]
    expect(row(page, "")).to_have_count(PAGE_ROWS)
    page.get_by_role("link", name="Next page").click()
    expect(row(page, "p00005")).to_have_count(0)
    search = page.locator("main input[name=text]")
    search.fill("P00005")
    search.press("Enter")
    expect(row(page, "").last).to_contain_text("p00005")
    expect(search).to_be_focused()
    assert not (faults if name == "folders" else faults_in_soak)(page)  # the lists share their search and pager
