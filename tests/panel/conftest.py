"""One cluster and one browser for all tests of the panel."""

import shutil

import pytest
from playwright.sync_api import expect

from tests.e2e.harness import Cluster
from tests.panel.people import Person, chromium

PATIENCE_MS = 90_000
expect.set_options(timeout=PATIENCE_MS)


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("panel") / "c")
    try:
        yield cluster.start()
    finally:
        cluster.stop()


@pytest.fixture(scope="package")
def browser():
    if shutil.which("chromium") is None:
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


@pytest.fixture(scope="package")
def ann(cluster):
    return Person(cluster, "ann").enrolled()


@pytest.fixture
def page(stranger, ann):
    """Signed in, with the role admin."""
    ann.sit_down(stranger)
    return stranger
