"""Every page works with screen readers, on phones and with the dark theme."""


import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, too_wide
from tests.support.browser.people import invite
from tests.support.browser.steps import MAKES_PICTURES, begin, picture, visit
from tests.support.core.machine_world import key_line


@pytest.mark.timings({"server.panel.history.EVERY_S": 1})
@pytest.mark.parametrize("cluster", [3 if MAKES_PICTURES else 1], indirect=True, ids=["one node"])
def test_axe_finds_nothing_and_nothing_sticks_out_of_a_phone(stranger, cluster, ann):
    page = stranger
    for place in ("/", invite(cluster, "newcomer")):
        page.goto(place)
        expect(page.get_by_label("One-time code" if place == "/" else "Confirm password")).to_be_visible()
        assert not faults(page)
    long, file = "long" * 8, "long" * 40
    assert ann.ask("PATCH", "/api/v1/retention", {"path": "/demo", "versions": 1, "trash_s": 3600}).status == 200
    cluster.sftp("n1", f"put {__file__} {file}\nrm {file}\nput {__file__} {file}\n-put {__file__} /missing/{file}\n")
    assert ann.ask("POST", "/api/v1/apply", {"document": {
        "folders": {long: {}}, "users": {long: {"groups": [long], "grants": [{"folder": long, "rights": "none"}]}},
        "groups": {long: {"max_sessions": 2, "grants": [{"folder": long, "rights": "all"}]}}}}).status == 200
    for path, body in (("bans", {"network": "192.0.2.0/24", "ttl_s": 3600}),  # so that these pages have tables
                       ("admin-tokens", {"name": "script", "role": "operator"}),
                       ("user-cas", {"name": "ca", "key": key_line(7)})):
        assert ann.ask("POST", f"/api/v1/{path}", body).status == 200
    ann.sit_down(page)
    page.reload()
    visit(page, "cluster")
    places = [link.get_attribute("href")[2:] for link in page.get_by_role("navigation").get_by_role("link").all()]
    assert len(places) > 20 and not faults(page)
    places += [f"{kind}?name={long}" for kind in ("user", "group", "folder")]
    places += ["member?name=n1", "user?name=demo", f"file?path=/demo/{file}", f"file?path=/demo/{file}&view=versions",
               "files?path=/demo", "files?path=/demo&view=trash"]
    for place in places:
        visit(page, place)
        assert not faults(page, without=[".sidebar"])  # the menu is the same on every page
        expect(page.locator("main [role=alert]")).to_have_count(0)
        page.set_viewport_size({"width": 320, "height": 700})  # also 1280 at 400 %
        assert not too_wide(page), place
        page.set_viewport_size({"width": 1280, "height": 800})

    page.set_viewport_size({"width": 390, "height": 800})
    page.emulate_media(color_scheme="dark")
    page.get_by_role("button", name="Menu", exact=True).click()
    page.get_by_role("navigation").get_by_role("link", name="Cluster").click()
    expect(page.locator("body")).to_have_css("background-color", "rgb(18, 22, 28)")
    last = cluster.names[-1]
    page.get_by_role("link", name=last).click(trial=True)
    assert not faults(page)
    page.get_by_role("link", name=last).click()
    begin(page, f"Remove member: {last}", {f"Type {last} to confirm": last})
    assert not faults(page)
    picture(page, "phone")
