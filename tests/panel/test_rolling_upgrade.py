"""The web client and the panel work while their requests are spread across members of two versions."""

import itertools
import re
import threading
from contextlib import contextmanager

import pytest
import trustme
from playwright.sync_api import expect

from tests.support.browser.client_steps import button, choose, names, sign_in
from tests.support.browser.inputs import hits
from tests.support.browser.people import PASSWORD, PATIENCE_MS, Person
from tests.support.browser.request_router import request_router
from tests.support.browser.steps import menu_pages, visit
from tests.support.clients.https import Session
from tests.support.cluster import share_links
from tests.support.cluster.upgrades import ReleasedCluster, needs_release, shared_programs

pytestmark = needs_release
OLD = "n1"
CURRENT = "n2"
BUNDLE = "/static/bundle.js"


def prevent_relaying(data_dir):
    """A member with a certificate from a CA of its own serves all its HTTPS connections itself."""
    pem = data_dir.with_suffix(".pem")
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    with open(data_dir / "raftmft.toml", "a") as settings:
        settings.write(f'https_certificate = "{pem}"\nhttps_key = "{pem}"\n')


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A cluster of the previous release, of which one member has been upgraded."""
    cluster = ReleasedCluster(tmp_path_factory.mktemp("versions") / "cluster", {}, shared_programs(tmp_path_factory))
    try:
        cluster.start_release(nodes=2)
        cluster.kill(CURRENT)
        prevent_relaying(cluster.folder / CURRENT)
        cluster.start_node(CURRENT)
        cluster.wait_ready()
        cluster.run(
            "user",
            "add",
            "bob",
            "--password-stdin",
            "--protocols",
            "https",
            "--links",
            "share",
            input=PASSWORD.encode(),
        )
        cluster.settle()
        yield cluster
    finally:
        cluster.destroy()


@contextmanager
def routed_tab(browser, cluster, port="https"):
    """An empty tab, and the router of its requests. A violation of the members' policy fails the test."""
    violations = []
    with request_router(cluster, port) as router, browser.new_context(base_url=router.url) as context:
        context.set_default_timeout(PATIENCE_MS)
        context.on("console", lambda line: "Content Security" in line.text and violations.append(line.text))
        yield context.new_page(), router
    assert bool(violations) == bool(router.added_headers), violations


def only(member, *paths, otherwise):
    return lambda path: member if path in paths else otherwise


def in_turn(*members):
    turns = itertools.cycle(members)
    return lambda _: next(turns)


def expect_sign_in_form(page):
    expect(button(page, "Sign in")).to_be_visible()
    expect(page.locator("body")).to_have_css("margin", "0px")


@pytest.mark.parametrize("port", ["https", "admin"])
@pytest.mark.parametrize("of_page, of_bundle", [(OLD, CURRENT), (CURRENT, OLD)])
def test_a_page_runs_the_bundle_of_the_other_version(browser, cluster, port, of_page, of_bundle):
    with routed_tab(browser, cluster, port) as (page, router):
        router.choose = only(of_bundle, BUNDLE, otherwise=of_page)
        page.goto("/")
        expect_sign_in_form(page)


@pytest.mark.parametrize("port", ["https", pytest.param("admin", marks=pytest.mark.soak)])
def test_the_bundle_is_the_only_script_or_style_sheet_and_is_only_revalidated_later(browser, cluster, port):
    with routed_tab(browser, cluster, port) as (page, router):
        router.choose = in_turn(CURRENT)
        for status in (200, 304):
            router.responses.clear()
            page.goto("/")
            expect_sign_in_form(page)
            assert [one for one in router.responses if one[0].endswith((".js", ".css"))] == [(BUNDLE, status)]


def test_a_page_waits_for_its_bundle_during_an_outage(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = only(CURRENT, "/", otherwise=None)
        page.goto("/")
        expect(page.get_by_role("status")).to_contain_text("Waiting for the server")
        router.choose = in_turn(OLD)
        expect_sign_in_form(page)


@pytest.mark.parametrize("first", [OLD, CURRENT])
def test_share_links_and_invitations_work_with_each_request_at_another_member(browser, cluster, first):
    with Session(cluster, OLD, ("bob", PASSWORD)) as owner:
        owner.put(f"/files/shared-{first}.txt", data=b"content").raise_for_status()
        link, _ = share_links.create(owner, f"/shared-{first}.txt")
    cluster.run("user", "add", f"guest-{first}", "--protocols", "https")
    invitation = cluster.run("user", "invite", f"guest-{first}", "--link").stdout.decode().strip()
    with routed_tab(browser, cluster) as (page, router):
        spread = in_turn(OLD, CURRENT)
        router.choose = lambda path: first if path in ("/", link) else spread(path)
        page.goto(link)
        expect(page.get_by_role("main")).to_contain_text(f"shared-{first}.txt")
        page.goto("/#" + invitation.partition("#")[2])
        page.get_by_label("New password", exact=True).fill(PASSWORD)
        page.get_by_label("Repeat the new password").fill(PASSWORD)
        button(page, "Save password and sign in").click()
        expect(page.locator(".who")).to_contain_text(f"guest-{first}")


@pytest.mark.parametrize("first, then", [(OLD, CURRENT), (CURRENT, OLD)])
def test_an_open_tab_keeps_its_upload_through_an_upgrade_or_a_rollback(browser, cluster, tmp_path, first, then):
    (file := tmp_path / f"upload-{first}.bin").write_bytes(bytes(1000))
    may_upload = threading.Event()

    def replaced(path):
        if path.startswith("/uploads") or path.endswith(file.name):
            may_upload.wait()
        return then

    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(first)
        page.goto("/")
        sign_in(page, "bob", PASSWORD)
        router.choose = replaced
        try:
            choose(page, file)
            page.get_by_role("link", name="Storage").click()
            expect(page.get_by_role("main")).to_contain_text("is free for your own files")
        finally:
            may_upload.set()
        page.get_by_role("navigation", name="Main").get_by_role("link", name="Files").click()
        expect(names(page).filter(has_text=file.name)).to_be_visible()
        assert router.responses.count(("/", 200)) == 1


def check_unknown_route_and_missing_keys(page, route, open_page, leave_page):
    with page.route(route, lambda request: request.continue_(url=re.sub(r"\?|$", "-v2?", request.request.url))):
        open_page()
        expect(page.get_by_role("alert")).to_contain_text("does not support")
    leave_page()
    with page.route(route, lambda request: request.fulfill(json={})):
        open_page()
        expect(page.get_by_role("alert")).to_contain_text("could not be displayed")
        leave_page()
        expect(page.get_by_role("alert")).to_have_count(0)
        open_page()
        expect(button(page, "Try again")).to_be_visible()
    button(page, "Try again").click()
    expect(page.locator("main :is([role=alert], [aria-busy])")).to_have_count(0)


@pytest.mark.parametrize("of_page, of_api", [(CURRENT, OLD), (OLD, CURRENT)])
def test_the_web_client_works_with_the_api_of_the_other_version(browser, cluster, of_page, of_api):
    def show(name):
        page.get_by_role("navigation", name="Main").get_by_role("link", name=name).click()
        expect(page).to_have_title(re.compile(name))
        expect(page.locator("[aria-busy=true]")).to_have_count(0)

    with routed_tab(browser, cluster) as (page, router):
        router.choose = only(of_page, "/", BUNDLE, otherwise=of_api)
        page.goto("/")
        sign_in(page, "bob", PASSWORD)
        for name in page.get_by_role("navigation", name="Main").get_by_role("link").all_inner_texts():
            show(name)
            assert not page.get_by_role("alert").all_inner_texts(), name
        check_unknown_route_and_missing_keys(
            page, "**/api/unfinished?*", lambda: show("Storage"), lambda: show("Files")
        )


@pytest.mark.parametrize("of_page, of_api", [(CURRENT, OLD), (OLD, CURRENT)])
def test_the_panel_works_with_the_api_of_the_other_version(browser, cluster, of_page, of_api):
    with Session(cluster, OLD, ("bob", PASSWORD)) as owner:
        _, link = share_links.create(owner, "/")
    with routed_tab(browser, cluster, "admin") as (page, router):
        Person(cluster).enrolled().sit_down(page)
        router.choose = only(of_page, "/", BUNDLE, otherwise=of_api)
        visit(page, "cluster")
        for place in [*menu_pages(page), "user?name=bob", f"member?name={OLD}", f"link?id={link}", "reports?user=bob"]:
            visit(page, place)
            assert not page.locator(".boundary").count(), place
            assert not page.get_by_text("does not support").count(), place
            assert not page.get_by_text("unknown field").count(), place
        expect(hits(page, "bo").first).to_contain_text("bob")
        page.keyboard.press("Escape")
        check_unknown_route_and_missing_keys(
            page, "**/api/v1/bans*", lambda: visit(page, "bans"), lambda: visit(page, "documents")
        )


def test_a_proxy_may_add_a_policy_that_forbids_all_inline_scripts(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(CURRENT)
        router.added_headers = {"content-security-policy": "default-src 'self'"}
        page.goto("/")
        expect_sign_in_form(page)


def test_a_bundle_that_cannot_start_leaves_a_notice(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(CURRENT)
        page.add_init_script("delete window.BroadcastChannel")
        page.goto("/")
        expect(page.get_by_role("status")).to_contain_text("could not be started")
