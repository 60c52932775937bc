"""A browser and an administrator for the tests of the panel. The clusters are those of
tests/support/cluster/fixtures.py.
"""

import pytest
from playwright.sync_api import expect

from tests.support.browser.people import CHROMIUM, PATIENCE_MS, Person, chromium

expect.set_options(timeout=PATIENCE_MS)


@pytest.fixture
def cluster(request, clusters):
    """Three nodes for this test alone, or one if the test is marked with `steps.ONE_NODE`."""
    return clusters(getattr(request, "param", 3))


@pytest.fixture(scope="module")
def browser():
    """Not per session: while Playwright runs, its event loop occupies this thread, and `asyncio.run` fails."""
    if CHROMIUM is None:
        pytest.skip("chromium is missing")
    with chromium() as browser:
        yield browser


@pytest.fixture
def stranger(browser, cluster):
    """A tab in India, whose offset is no whole hour. A script that fails, or breaks the policy, fails the test."""
    troubles = []
    with browser.new_context(base_url=cluster.node("n1")["admin"], timezone_id="Asia/Kolkata", locale="en-GB",
                             viewport={"width": 1280, "height": 800}) as context:
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: troubles.append(error.stack))
        page.on("console", lambda line: "Content Security" in line.text and troubles.append(line.text))
        yield page
    assert not troubles


@pytest.fixture
def ann(cluster):
    return Person(cluster, "ann").enrolled()


@pytest.fixture
def page(stranger, ann):
    """Signed in, with the role admin."""
    ann.sit_down(stranger)
    return stranger
