"""A browser and an administrator for the tests of the panel. The clusters are those of
tests/support/cluster/fixtures.py.
"""

import asyncio

import pytest
from playwright.sync_api import expect

from tests.support.browser.people import CHROMIUM, PATIENCE_MS, Person, chromium

expect.set_options(timeout=PATIENCE_MS)


@pytest.fixture
def cluster(request, clusters):
    """Three nodes for this test alone, or one if the test is marked with `steps.ONE_NODE`."""
    return clusters(getattr(request, "param", 3))


@pytest.fixture(scope="session")
def parked_browser():
    """One browser for this process, and Playwright's event loop.

    Between calls, Playwright leaves its loop marked as running in this thread, which would make `asyncio.run` fail in
    other modules. The mark is therefore removed while no module uses the browser.
    """
    if CHROMIUM is None:
        pytest.skip("chromium is missing")
    with chromium() as browser:
        loop = asyncio.get_running_loop()
        asyncio._set_running_loop(None)
        yield browser, loop
        asyncio._set_running_loop(loop)


@pytest.fixture(scope="module")
def browser(parked_browser):
    """Contexts share no cookies, storage or cache, and none outlives its module."""
    browser, loop = parked_browser
    asyncio._set_running_loop(loop)
    try:
        yield browser
        for context in browser.contexts:
            context.close()
    finally:
        asyncio._set_running_loop(None)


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
