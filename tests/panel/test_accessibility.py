"""Every page works with screen readers, on phones and with the dark theme."""

import socket

import pytest
from playwright.sync_api import expect

from tests.support.browser.accessibility import faults, misplaced, too_wide
from tests.support.browser.long_names import long_names
from tests.support.browser.people import invite
from tests.support.browser.steps import MAKES_PICTURES, begin, menu_pages, picture, visit

LAPTOP = {"width": 1366, "height": 768}
PHONE = {"width": 390, "height": 800}
NARROWEST = {"width": 320, "height": 700}  # also 1280 at 400 %
LONGEST = "long" * 40


def defects_of(page, place):
    visit(page, place)
    found = faults(page, without=[".sidebar"])  # the menu is the same on every page
    found += page.locator(".boundary, main [role=alert]:has(+ .below)").all_inner_texts()  # it did not load
    for size, check in ((NARROWEST, too_wide), (PHONE, misplaced), (LAPTOP, misplaced)):
        page.set_viewport_size(size)
        found += [f"at {size['width']} px, {defect}" for defect in check(page)]
    return found


@pytest.mark.timings({"server.panel.history.EVERY_S": 1})
@pytest.mark.parametrize("cluster", [3 if MAKES_PICTURES else 1], indirect=True, ids=["one node"])
def test_axe_finds_nothing_and_long_names_fit_a_laptop_and_a_phone(stranger, cluster, ann, sftp_partner, tmp_path):
    page = stranger
    for place in ("/", invite(cluster, "newcomer")):
        page.goto(place)
        expect(page.get_by_label("One-time code" if place == "/" else "Confirm password")).to_be_visible()
        assert not faults(page)
    ann.sit_down(page)
    page.reload()
    page.set_viewport_size(LAPTOP)
    visit(page, "cluster")
    assert not faults(page) and page.locator(".sidebar").evaluate("(menu) => menu.scrollHeight <= menu.clientHeight")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with long_names(cluster, ann, sftp_partner, f"127.0.0.1:{closed.getsockname()[1]}", tmp_path) as details:
            cluster.sftp("n1", f"put {__file__} {LONGEST}\n")
            places = [*menu_pages(page), *details, "files?path=/demo", f"file?path=/demo/{LONGEST}"]
            expect(page.locator("#verdict a")).to_be_visible()
            defects = [f"{place}: {defect}" for place in places for defect in defects_of(page, place)]
    assert not defects, "\n".join(defects)

    page.set_viewport_size(PHONE)
    page.emulate_media(color_scheme="dark")
    page.get_by_role("button", name="Menu", exact=True).click()
    page.get_by_role("navigation", name="Main").get_by_role("link", name="Cluster").click()
    expect(page.locator("body")).to_have_css("background-color", "rgb(18, 22, 28)")
    last = cluster.names[-1]
    page.get_by_role("link", name=last).click(trial=True)
    assert not faults(page)
    page.get_by_role("link", name=last).click()
    begin(page, f"Remove member: {last}", {f"Type {last} to confirm": last})
    assert not faults(page)
    picture(page, "phone")
