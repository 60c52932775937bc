"""The call: everyone needs a second factor and a trash."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.client_steps import check_accessibility
from tests.support.browser.inputs import Inputs
from tests.support.browser.steps import ONE_NODE, begin, do, row

pytestmark = pytest.mark.slow


@ONE_NODE
def test_the_defaults_page_requires_a_second_factor_and_enables_the_trash_for_everyone(page, cluster, tmp_path):
    cluster.run("group", "add", "staff")
    inputs = Inputs(page)
    dialog = page.get_by_role("dialog")
    inputs.search("Defaults")
    inputs.click(page.get_by_role("button", name="Change defaults"))
    inputs.click(dialog.get_by_label("Require a second factor"))
    inputs.fill(dialog.get_by_label("Keep deleted files for"), "30d")
    expect(dialog).to_contain_text("keep deleted and replaced files for 30 days")
    expect(dialog).to_contain_text("cannot enter codes: demo;")
    check_accessibility(page, "the dialog", "desktop")
    inputs.click(dialog.get_by_role("button", name="Save"))
    expect(dialog).to_have_count(0)
    assert cluster.sftp("n1", "pwd", check=False).returncode != 0

    do(page, "Exempt a user", {"User": "demo"})
    do(page, "Set for a group", {"Group": "staff", "Keep deleted files for": "90d"})
    expect(row(page, "staff")).to_contain_text("90d")
    check_accessibility(page, "the page", "phone")
    (tmp_path / "orders.csv").write_text("1")
    cluster.sftp("n1", f"put {tmp_path}/orders.csv\nrm orders.csv")

    begin(page, "Change defaults", {"Keep deleted files for": ""})
    expect(dialog).to_contain_text("already in the trash keep their period")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_have_count(0)
    cluster.run("file", "restore", "/demo/orders.csv")
    cluster.sftp("n1", "ls orders.csv")
