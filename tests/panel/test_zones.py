"""The Cluster page groups members by zone, and says which zones can be lost."""

import re

import pytest
from playwright.sync_api import expect

from tests.support.browser.steps import FAST_STATUS, visit


@pytest.mark.timings(FAST_STATUS)
def test_members_are_grouped_by_zone(page, cluster):
    headings = page.locator(".row-group th")
    visit(page, "cluster")
    expect(page.locator("td.name")).to_have_text(["n1", "n2", "n3"])
    expect(headings).to_have_count(0)

    for name in ("n1", "n3"):
        cluster.run("member", "set-zone", name, "east")
    expect(headings).to_have_text([re.compile("Zone east loss not tolerated .*quorum"), re.compile("No zone")])
    expect(page.locator("td.name")).to_have_text(["n1", "n3", "n2"])
    expect(page.get_by_text("Does not tolerate the loss of zone east.")).to_be_visible()

    cluster.run("member", "set-zone", "n2", "west")
    cluster.run("member", "set-zone", "n3", "third")
    expect(headings).to_have_text([f"Zone {zone} loss tolerated" for zone in ("east", "third", "west")])
    expect(page.get_by_text("Tolerates the loss of any one zone.")).to_be_visible()

    cluster.kill("n2")
    expect(headings).to_contain_text(["east loss not tolerated", "third loss not tolerated", "west not responding"])
    page.set_viewport_size({"width": 360, "height": 740})
    expect(headings.first).to_have_css("clip-path", "none")  # unlike the columns' headings
    assert page.evaluate("document.documentElement.scrollWidth") <= 360

    cluster.kill("n3")
    expect(headings).to_have_text(["Zone east", "Zone third", "Zone west"])
