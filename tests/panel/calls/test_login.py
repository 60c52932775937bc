"""A partner calls: "We cannot log in." """

import subprocess

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, faults_in_soak, too_wide
from tests.support.browser.inputs import Inputs
from tests.support.browser.steps import picture, row, visit
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_faults import HostFaults

pytestmark = pytest.mark.usefixtures("faulty_hosts", "shared_tab")


def test_an_expired_key_is_found_and_replaced(page, cluster, tmp_path):
    cluster.run("user", "add", "acme")
    cluster.run("user", "key", "add", "acme", cluster.about["users"][0]["key"] + ".pub", "--expires", "10m")
    HostFaults(cluster.folder / "n1").shift_clock(600)  # less than panel.idle_s
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "new"], check=True)
    wait_for("the expiry", lambda: b"cannot log in" in cluster.run("user", "list").stdout)
    assert cluster.sftp("n1", "pwd", user="acme", check=False).returncode
    wait_for("the refusal", lambda: b"expired" in cluster.run("user", "refusals").stdout)

    inputs = Inputs(page)
    check = page.locator(".login-check")
    dialog = page.get_by_role("dialog")
    inputs.menu("Logins")
    expect(row(page, "acme")).to_contain_text("expired SSH key")
    assert not faults_in_soak(page)
    inputs.click(row(page, "acme").get_by_role("link"))
    expect(check.locator(".login-verdicts li", has_text="SFTP")).to_contain_text("refused")
    assert not faults(page) and not too_wide(page)
    picture(page, "login-check")
    inputs.click(check.locator("li", has_text="expired at").get_by_role("button"))
    inputs.choose(dialog.locator("input[type=file]"), tmp_path / "new.pub")
    expect(dialog.locator("textarea")).not_to_have_value("")
    assert not faults(page)
    inputs.click(dialog.locator("button.primary"))
    expect(check.locator(".login-verdicts li", has_text="SFTP")).to_contain_text("admitted")
    cluster.sftp("n1", "pwd", user="acme", key=str(tmp_path / "new"))


def test_a_fix_changes_only_the_setting_that_refuses_the_address(page, cluster):
    cluster.run("group", "add", "branch", "--networks", "127.9.9.0/24", "--note", "kept")
    cluster.run("user", "add", "moved", "--group", "branch", "--key", cluster.about["users"][0]["key"] + ".pub")
    visit(page, "user?name=moved")
    check = page.locator(".login-check")
    dialog = page.get_by_role("dialog")
    sftp = check.locator(".login-verdicts li", has_text="SFTP")
    expect(sftp).to_contain_text("depends")
    check.get_by_role("textbox").fill("127.0.0.1")
    check.get_by_role("textbox").press("Enter")
    expect(sftp).to_contain_text("refused")
    check.locator("li", has_text="The group branch").get_by_role("button").click()
    expect(dialog.get_by_role("textbox")).to_have_value("127.9.9.0/24")
    dialog.get_by_role("textbox").fill("127.9.9.0/24,127.0.0.1")
    dialog.locator("button.primary").click()
    expect(sftp).to_contain_text("admitted")
    cluster.sftp("n1", "pwd", user="moved")
    assert b"kept" in cluster.run("group", "show", "branch").stdout
