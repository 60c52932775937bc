"""The call "Our company has a new name"."""

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults
from tests.support.browser.inputs import Inputs
from tests.support.browser.steps import ONE_NODE


@ONE_NODE
def test_a_partner_gets_a_new_name_and_keeps_key_and_files(page, cluster, ann):
    cluster.sftp("n1", f"put {__file__} orders.csv\n")
    cluster.run("rule", "add", "tidy", "--on", "download", "--user", "demo", "--names", "demo_*", "--do", "delete")
    inputs = Inputs(page)
    dialog = page.get_by_role("dialog")

    inputs.search("demo")
    inputs.click(page.get_by_role("button", name="Rename: demo"))
    inputs.fill(dialog.get_by_label("New name"), "globex")
    expect(dialog.locator(".impact")).to_contain_text("Updates 1 rule: tidy")
    assert not faults(page)
    inputs.click(dialog.locator(".primary"))

    expect(dialog.locator(".result")).to_contain_text("Rule tidy has 'demo' in a pattern")
    expect(page.locator("h1")).to_contain_text("globex")
    assert not faults(page)
    cluster.sftp("n1", "ls orders.csv\n", user="globex")
    assert cluster.sftp("n1", "ls\n", check=False).returncode
