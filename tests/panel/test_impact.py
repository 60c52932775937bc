"""A dialog says what its action will destroy before the action can be started."""

from playwright.sync_api import expect

from tests.support.browser.accessibility import faults
from tests.support.browser.steps import ONE_NODE, begin, visit


@ONE_NODE
def test_dialogs_show_the_impact_of_their_present_values(page, cluster, ann):
    cluster.run("folder", "add", "inbox")
    cluster.run("folder", "grant", "inbox", "--user", "demo", "--rights", "all")
    cluster.sftp("n1", f"put {__file__} /inbox/a\n")
    cluster.run("rule", "add", "tidy", "--on", "download", "--folder", "inbox", "--do", "delete")
    visit(page, "folder?name=inbox")
    dialog = begin(page, "Remove folder: inbox")
    expect(dialog.locator(".impact")).to_contain_text("This will be refused")
    dialog.get_by_label("Also remove its files").check()
    expect(dialog.locator(".impact li")).to_contain_text(["trash: 1 file (", "from 1 user: demo", "Rule tidy names"])
    expect(dialog.locator(".impact")).not_to_contain_text("refused")
    page.keyboard.press("Escape")

    visit(page, "retention")
    waiting = []
    page.route("**/impact/**", lambda route: waiting.append(route))
    with page.expect_request("**/impact/**"):
        dialog = begin(page, "Keep versions and trash", {"Path": "/:inbox"})
    expect(dialog.locator(".primary")).to_be_disabled()
    page.unroute("**/impact/**")
    dialog.get_by_label("Trash", exact=True).fill("6m")
    dialog.locator(".primary").click()
    expect(dialog).to_contain_text("can be minutes (6min) or months (6mo)")
    dialog.get_by_label("Trash", exact=True).fill("6 months")
    expect(dialog.locator(".impact")).to_contain_text("184 days (6 months)")
    expect(dialog.locator(".primary")).to_be_enabled()
    page.keyboard.press("Escape")

    visit(page, "user?name=demo")
    dialog = begin(page, "Edit: demo", {"Password": "a new password"})
    dialog.locator(".primary").click()
    expect(dialog.locator(".result")).to_contain_text("raftmft user revoke demo")
    expect(dialog.get_by_role("heading")).to_have_text("Completed: Edit: demo")  # the warning is not a question
    dialog.get_by_role("button", name="Close").click()
    dialog = begin(page, "Revoke access: demo")
    expect(dialog.locator(".impact")).to_contain_text("Removes the password, unless you set a new one.")
    dialog.locator(".primary").click()
    expect(dialog.get_by_role("group", name="Removed SSH keys")).to_contain_text("ssh-ed25519 ")
    assert not faults(page)

    previews = page.evaluate("""async () =>
      Object.values((await import("/static/bundle.js")).$modules["actions.js"].ACTIONS)
        .map(({ impact }) => impact).filter(Boolean)""")
    paths = ann.ask("GET", "/api/v1/openapi.json").json["paths"]
    for preview in previews:
        command, _, query = preview.partition("?")
        known = {parameter["name"] for parameter in paths[f"/api/v1/impact/{command}"]["get"].get("parameters", ())}
        assert {parameter.partition("=")[0] for parameter in query.split("&") if query} <= known, preview
