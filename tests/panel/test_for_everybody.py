"""Every page works with screen readers, on phones and with the dark theme."""

import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.core.machine_world import key_line
from tests.panel.people import invite
from tests.panel.steps import begin, picture, visit

AXE = Path(sys.prefix) / "node/node_modules/axe-core/axe.min.js"


def faults(page):
    if not AXE.exists():
        pytest.skip("axe-core is missing")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    return page.evaluate("""async () => (await axe.run({ resultTypes: ["violations"], preload: false })).violations.map(
      ({ id, nodes }) => [location.hash, id, nodes[0].html, nodes[0].failureSummary])""")


@pytest.mark.timings({"node.panel.history.EVERY_S": 1})
def test_axe_finds_nothing_and_nothing_sticks_out_of_a_phone(stranger, cluster, ann, tmp_path):
    page = stranger
    for place in ("/", invite(cluster, "newcomer")):
        page.goto(place)
        expect(page.get_by_label("One-time code" if place == "/" else "Confirm password")).to_be_visible()
        assert not faults(page)
    cluster.sftp("n1", f"put {__file__} {'long' * 40}\n")
    long = "long" * 8
    assert ann.ask("POST", "/api/v1/apply", {"document": {
        "folders": {long: {}}, "users": {long: {"groups": [long], "grants": [{"folder": long, "rights": "none"}]}},
        "groups": {long: {"max_sessions": 2, "grants": [{"folder": long, "rights": "all"}]}}}}).status == 200
    cluster.run("ban", "add", "192.0.2.0/24", "--ttl", "7d")  # so that these pages have tables
    cluster.run("admin-token", "create", "script", "--role", "operator")
    (tmp_path / "ca.pub").write_text(key_line(7))
    cluster.run("user-ca", "add", str(tmp_path / "ca.pub"), "--name", "ca")
    ann.sit_down(page)
    page.reload()
    visit(page, "cluster")
    places = [link.get_attribute("href")[2:] for link in page.get_by_role("navigation").get_by_role("link").all()]
    assert len(places) > 10
    places += [f"{kind}?name={long}" for kind in ("user", "group", "folder")]
    for place in [*places, "member?name=n1", "user?name=demo", f"file?path=/demo/{'long' * 40}", "files?path=/demo"]:
        visit(page, place)
        assert not faults(page)
        expect(page.locator("main [role=alert]")).to_have_count(0)
        page.set_viewport_size({"width": 320, "height": 700})  # also 1280 at 400 %
        assert page.evaluate("document.documentElement.scrollWidth") <= 320, place
        page.set_viewport_size({"width": 1280, "height": 800})

    page.set_viewport_size({"width": 390, "height": 800})
    page.emulate_media(color_scheme="dark")
    page.get_by_role("button", name="Menu", exact=True).click()
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator("body")).to_have_css("background-color", "rgb(18, 22, 28)")
    page.get_by_role("link", name="n3").click(trial=True)
    assert not faults(page)
    page.get_by_role("link", name="n3").click()
    begin(page, "Remove member: n3", {"Type n3 to confirm": "n3"})
    assert not faults(page)
    picture(page, "phone")
