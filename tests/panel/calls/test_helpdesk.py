"""The call "Can our helpdesk do that?": a manager finds the transfers and refusals of their own users only."""

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults_in_soak
from tests.support.browser.inputs import Inputs
from tests.support.browser.people import Person
from tests.support.browser.steps import ONE_NODE, row
from tests.support.cluster.harness import wait_for


@ONE_NODE
def test_a_manager_finds_a_receipt_and_a_refused_login(stranger, cluster, tmp_path):
    page = stranger
    manager = Person(cluster).enrolled("manager")
    key = cluster.about["users"][0]["key"]
    cluster.run("group", "add", "couriers", "--manager", manager.name)
    cluster.run("user", "add", "courier", "--group", "couriers", "--key", f"{key}.pub")
    cluster.run("user", "add", "payroll", "--key", f"{key}.pub")
    (file := tmp_path / "file").write_text("content")
    for user in ("courier", "payroll"):
        cluster.sftp("n1", f"put {file} {user}.csv\n", user=user)
        cluster.run("user", "disable", user)
        assert cluster.sftp("n1", "ls\n", user=user, check=False).returncode
    wait_for(
        "both refusals",
        lambda: all(name in cluster.run("user", "refusals").stdout for name in (b"courier", b"payroll")),
    )
    cluster.run("user", "rename", "courier", "courier-express", "--yes")
    manager.sit_down(page)
    forbidden = []
    page.on("response", lambda response: response.status == 403 and forbidden.append(response.url))

    inputs = Inputs(page)
    inputs.menu("Transfers")
    expect(row(page, "")).to_have_count(1)
    expect(row(page, "")).to_contain_text("courier-express (as courier)")
    assert not faults_in_soak(page)
    inputs.click(page.get_by_role("link", name="courier.csv"))
    expect(page.get_by_text("Uploaded to /courier/courier.csv")).to_be_visible()
    assert not faults_in_soak(page)
    with page.expect_download() as receipt:
        inputs.click(page.get_by_role("button", name="receipt"))
    assert "Upload receipt" in receipt.value.path().read_text()
    inputs.menu("Logins")
    expect(row(page, "courier-express").first).to_contain_text("disabled")
    expect(page.get_by_role("main")).not_to_contain_text("payroll")
    assert not faults_in_soak(page) and not forbidden
