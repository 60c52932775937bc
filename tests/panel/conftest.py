"""A browser and an administrator for the tests of the panel. The clusters are those of
tests/support/cluster/fixtures.py.
"""

import asyncio
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest
from playwright.sync_api import Error, Page, expect

from tests.support.browser.people import CHROMIUM, PATIENCE_MS, Person, chromium
from tests.support.browser.steps import visit

expect.set_options(timeout=PATIENCE_MS)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Adds what each tab shows to the report of a failure, because a timeout names only what was missing."""
    report = yield
    if call.when == "call" and report.failed:
        for page in {value for value in item.funcargs.values() if isinstance(value, Page)}:
            with suppress(Error):
                report.sections.append((f"The tab at {page.url}", page.locator("body").aria_snapshot()))
    return report


def shared_by(request):
    return request.getfixturevalue("shared_tab") if "shared_tab" in request.fixturenames else None


@pytest.fixture
def cluster(request, clusters):
    """Three nodes for this test alone, unless it is marked with `steps.ONE_NODE` or `steps.SHARED_TAB`."""
    if shared := shared_by(request):
        return shared.cluster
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


@contextmanager
def panel_tab(browser, cluster):
    """A tab in India, whose offset is no whole hour, and the list of its script errors and violations of the policy."""
    errors = []
    with browser.new_context(
        base_url=cluster.node("n1")["admin"],
        timezone_id="Asia/Kolkata",
        locale="en-GB",
        viewport={"width": 1280, "height": 800},
    ) as context:
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error.stack))
        page.on("console", lambda line: "Content Security" in line.text and errors.append(line.text))
        yield page, errors


@pytest.fixture(scope="module")
def shared_tab(browser, module_clusters):
    """One node, administrator and tab for the module, because loading the panel takes seconds of CPU time."""
    cluster = module_clusters(1)
    with panel_tab(browser, cluster) as (page, errors):
        yield SimpleNamespace(cluster=cluster, ann=Person(cluster, "ann").enrolled(), page=page, errors=errors)


@pytest.fixture
def stranger(request, browser, cluster):
    """A tab. A script that fails, or breaks the policy, fails the test."""
    if shared := shared_by(request):
        errors = shared.errors
        errors.clear()
        yield shared.page
        shared.page.unroute_all(behavior="ignoreErrors")
        shared.page.keyboard.press("Escape")  # closes any dialog
        visit(shared.page, "documents")  # shows no data, so the next test loads all that it sees
    else:
        with panel_tab(browser, cluster) as (page, errors):
            yield page
    assert not errors


@pytest.fixture
def ann(request, cluster):
    return shared.ann if (shared := shared_by(request)) else Person(cluster, "ann").enrolled()


@pytest.fixture
def page(stranger, ann):
    """Signed in, with the role admin."""
    ann.sit_down(stranger)
    return stranger
