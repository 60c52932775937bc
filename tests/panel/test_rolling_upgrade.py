"""The web client and the panel work while their requests are spread across members of three versions."""

import itertools
import os
import re
import shutil
import threading
from contextlib import contextmanager

import pytest
import trustme
from playwright.sync_api import expect

from raftmft.assets.site import PACKAGE
from tests.support.browser.client_steps import button, choose, names, sign_in
from tests.support.browser.inputs import hits
from tests.support.browser.people import PASSWORD, PATIENCE_MS, Person
from tests.support.browser.request_router import request_router
from tests.support.browser.steps import menu_pages, visit
from tests.support.clients.https import Session
from tests.support.cluster import share_links
from tests.support.cluster.harness import Cluster
from tests.support.cluster.released import RELEASED_0_4, is_in_history
from tests.support.cluster.upgrades import ReleasedCluster, shared_programs

pytestmark = pytest.mark.skipif(not is_in_history(RELEASED_0_4), reason="the git history is missing")
OLD = "n1"
CURRENT = "n2"
LATER = "n3"
BUNDLE = "/static/bundle.js"


def write_later_version(folder):
    """Copies this program, renames an export that nearly every module imports, and marks the styles."""
    package = shutil.copytree(PACKAGE, folder / "raftmft")
    for path in package.glob("web*/**/*.js"):
        if "vendor" not in path.parts:
            path.write_text(re.sub(r"\bhtml\b", "markup", path.read_text()))
    with open(package / "web/shared/design.css", "a") as styles:
        styles.write("body { --version: later; }")


def prevent_relaying(data_dir):
    """A member with a certificate from a CA of its own serves all its HTTPS connections itself."""
    pem = data_dir.with_suffix(".pem")
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    with open(data_dir / "raftmft.toml", "a") as settings:
        settings.write(f'https_certificate = "{pem}"\nhttps_key = "{pem}"\n')


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A cluster of 0.4.0, of which two members have been upgraded."""
    cluster = ReleasedCluster(tmp_path_factory.mktemp("versions") / "cluster", {}, shared_programs(tmp_path_factory))
    write_later_version(later := cluster.folder.with_name("later"))
    try:
        cluster.start_release(RELEASED_0_4, nodes=3)
        cluster.kill(CURRENT, LATER)
        for name in (CURRENT, LATER):
            prevent_relaying(cluster.folder / name)
        cluster.start_node(CURRENT)
        Cluster.start_node(cluster, LATER, cwd=later, env=os.environ | {"PYTHONPATH": str(later)})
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


def only(member, *paths, otherwise=OLD):
    return lambda path: member if path in paths else otherwise


def in_turn(*members):
    turns = itertools.cycle(members)
    return lambda _: next(turns)


def shown_version(page):
    """Waits for the sign-in form, and returns the member whose styles it has."""
    expect(button(page, "Sign in")).to_be_visible()
    expect(page.locator("body")).to_have_css("margin", "0px")
    linked, bundled, mark = page.evaluate("""[document.styleSheets.length, document.adoptedStyleSheets.length,
                                              getComputedStyle(document.body).getPropertyValue("--version")]""")
    assert not (linked and bundled)
    return OLD if linked else LATER if mark else CURRENT


@pytest.mark.parametrize("port", ["https", "admin"])
def test_a_page_of_0_4_becomes_the_new_version_if_any_script_comes_from_a_new_member(browser, cluster, port):
    with routed_tab(browser, cluster, port) as (page, router):
        for script in ("main.js", "shared/preact.js", "shared/vendor/htm.umd.js"):
            router.choose = only(LATER, f"/static/{script}", BUNDLE)
            page.goto("/")
            assert shown_version(page) == LATER, script
        router.choose = only(OLD, "/", "/static/main.js", otherwise=CURRENT)
        page.goto("/")
        assert shown_version(page) == CURRENT


@pytest.mark.parametrize("port", ["https", pytest.param("admin", marks=pytest.mark.soak)])
def test_a_new_page_runs_the_first_bundle_that_it_gets_and_later_only_revalidates_it(browser, cluster, port):
    with routed_tab(browser, cluster, port) as (page, router):
        members = iter([OLD, None, LATER])
        router.choose = lambda path: next(members) if path == BUNDLE else CURRENT
        page.goto("/")
        assert shown_version(page) == LATER
        for member, status in ((LATER, 200), (CURRENT, 200), (CURRENT, 304)):
            router.choose = only(member, BUNDLE, otherwise=CURRENT)
            router.responses.clear()
            page.goto("/")
            assert shown_version(page) == member
            assert [one for one in router.responses if one[0].endswith((".js", ".css"))] == [(BUNDLE, status)]


def test_a_new_page_waits_during_an_outage_and_returns_to_0_4_after_a_rollback(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = only(OLD, "/", "/static/main.js", otherwise=CURRENT)
        page.goto("/")
        assert shown_version(page) == CURRENT  # the browser has now seen stubs and a bundle
        router.choose = only(CURRENT, "/", otherwise=None)
        page.goto("/")
        expect(page.get_by_role("status")).to_contain_text("Waiting for the server")
        router.choose = in_turn(OLD)
        assert shown_version(page) == OLD


def test_a_page_of_0_4_recovers_from_a_late_module_and_reports_missing_styles(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        members = iter([LATER])
        router.choose = lambda path: next(members, OLD) if path == "/static/account/signin.js" else OLD
        page.goto("/", wait_until="commit")
        assert shown_version(page) == OLD
        router.choose = only(LATER, "/static/client.css")
        page.goto("/")
        assert shown_version(page) == OLD
        assert "Reload this page" in page.evaluate("getComputedStyle(document.body, '::before').content")


@pytest.mark.parametrize("first", [OLD, CURRENT])
def test_share_links_and_invitations_work_with_each_request_at_another_member(browser, cluster, first):
    with Session(cluster, OLD, ("bob", PASSWORD)) as owner:
        owner.put(f"/files/shared-{first}.txt", data=b"content").raise_for_status()
        link, _ = share_links.create(owner, f"/shared-{first}.txt")
    cluster.run("user", "add", f"guest-{first}", "--protocols", "https")
    invitation = cluster.run("user", "invite", f"guest-{first}", "--link").stdout.decode().strip()
    with routed_tab(browser, cluster) as (page, router):
        spread = in_turn(OLD, CURRENT, LATER)
        router.choose = lambda path: first if path in ("/", link) else spread(path)
        page.goto(link)
        expect(page.get_by_role("main")).to_contain_text(f"shared-{first}.txt")
        page.goto("/#" + invitation.partition("#")[2])
        page.get_by_label("New password", exact=True).fill(PASSWORD)
        page.get_by_label("Repeat the new password").fill(PASSWORD)
        button(page, "Save password and sign in").click()
        expect(page.locator(".who")).to_contain_text(f"guest-{first}")


@pytest.mark.parametrize("first, storage_page", [(OLD, "could not be loaded"), (CURRENT, "is free for your own files")])
def test_an_open_tab_keeps_its_upload_through_the_upgrade(browser, cluster, tmp_path, first, storage_page):
    (file := tmp_path / f"upload-{first}.bin").write_bytes(bytes(1000))
    may_upload = threading.Event()

    def upgraded(path):
        if path.startswith("/uploads") or path.endswith(file.name):
            may_upload.wait()
        return LATER

    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(first)
        page.goto("/")
        sign_in(page, "bob", PASSWORD)
        router.choose = upgraded
        try:
            choose(page, file)
            page.get_by_role("link", name="Storage").click()
            expect(page.get_by_role("main")).to_contain_text(storage_page)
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


def test_the_new_client_works_with_the_api_of_0_4_and_explains_what_a_member_lacks(browser, cluster):
    def show(name):
        page.get_by_role("navigation", name="Main").get_by_role("link", name=name).click()
        expect(page).to_have_title(re.compile(name))
        expect(page.locator("[aria-busy=true]")).to_have_count(0)

    with routed_tab(browser, cluster) as (page, router):
        router.choose = only(CURRENT, "/", BUNDLE)
        page.goto("/")
        sign_in(page, "bob", PASSWORD)
        for name in page.get_by_role("navigation", name="Main").get_by_role("link").all_inner_texts():
            show(name)
            assert not page.get_by_role("alert").all_inner_texts(), name
        check_unknown_route_and_missing_keys(
            page, "**/api/unfinished?*", lambda: show("Storage"), lambda: show("Files")
        )


def test_files_are_sent_from_a_folder_only_if_a_member_confirms_that_it_is_not_shared(browser, cluster, tmp_path):
    (tmp_path / "offer.txt").write_text("offer")
    with routed_tab(browser, cluster) as (page, router):
        router.choose = only(CURRENT, "/", BUNDLE)
        page.goto("/#/send")
        sign_in(page, "bob", PASSWORD)
        expect(page.get_by_text("other people may be able to read")).to_be_visible()
        router.choose = lambda _: CURRENT
        page.goto("/#/storage")
        expect(page.get_by_text("is free for your own files")).to_be_visible()
        expect(page.get_by_role("alert")).to_have_count(0)
        page.goto("/#/send")
        expect(page.get_by_text("stored in your folder “Sent”")).to_be_visible()
        choose(page, tmp_path, label="Choose folder")
        button(page, "Create link").click()
        expect(page.get_by_role("dialog")).to_contain_text("Your link is ready")


def test_the_new_panel_works_with_the_api_of_0_4_and_explains_what_a_member_lacks(browser, cluster):
    with Session(cluster, OLD) as owner:
        _, link = share_links.create(owner, "/")
    with routed_tab(browser, cluster, "admin") as (page, router):
        Person(cluster).enrolled().sit_down(page)
        router.choose = only(CURRENT, "/", BUNDLE)
        visit(page, "cluster")
        expect(page.locator("#verdict")).not_to_be_empty()  # the status tells which tabs the member supports
        menu = menu_pages(page)
        assert not {"as2", "as2-messages"} & set(menu)
        menu += ["as2", "as2-messages"]
        for place in [*menu, "user?name=bob", f"member?name={LATER}", f"link?id={link}", "reports?user=bob"]:
            visit(page, place)
            assert not page.locator(".boundary").count(), place
            is_new = place in ("defaults", "expiring", "refusals")  # 0.4.0 has no routes for these pages
            assert is_new or not page.get_by_text("does not support").count(), place
            assert not page.get_by_text("unknown field").count(), place
        expect(hits(page, "bo").first).to_contain_text("bob")
        expect(page.locator(".search")).to_contain_text("Until this member is upgraded")
        page.keyboard.press("Escape")
        check_unknown_route_and_missing_keys(
            page, "**/api/v1/bans*", lambda: visit(page, "bans"), lambda: visit(page, "documents")
        )


def test_a_proxy_may_add_a_policy_that_forbids_all_inline_scripts(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(CURRENT)
        router.added_headers = {"content-security-policy": "default-src 'self'"}
        page.goto("/")
        assert shown_version(page) == CURRENT


def test_a_bundle_that_cannot_start_leaves_a_notice(browser, cluster):
    with routed_tab(browser, cluster) as (page, router):
        router.choose = in_turn(CURRENT)
        page.add_init_script("delete window.BroadcastChannel")
        page.goto("/")
        expect(page.get_by_role("status")).to_contain_text("could not be started")
