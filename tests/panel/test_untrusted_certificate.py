"""The web client downloads files in a browser that has only been told to accept the certificate for its pages."""

from playwright.sync_api import expect

from tests.support.browser.client_steps import button, client_tab, sign_in
from tests.support.browser.people import ARGUMENTS, CHROMIUM
from tests.support.browser.steps import ONE_NODE
from tests.support.clients.https import Session, demo_login
from tests.support.cluster import share_links


@ONE_NODE
def test_downloads_work_after_the_connections_of_a_page_have_closed(browser, cluster):
    with Session(cluster) as api:
        api.put("/files/out/rates.csv?parents", data=b"rates").raise_for_status()
        link, _ = share_links.create(api, "/out")
    with (
        browser.browser_type.launch(executable_path=CHROMIUM, args=ARGUMENTS) as strict,
        client_tab(strict, cluster.https_url()) as owner,
        client_tab(strict, cluster.https_url()) as visitor,
    ):
        sign_in(owner, *demo_login(cluster))
        owner.goto("/#/files/out")
        visitor.goto(link)
        file = owner.get_by_role("link", name="rates.csv")
        archive = button(visitor, "Download all")
        for control in (file, archive):
            expect(control).to_be_visible()
        cluster.kill("n1")
        cluster.restart("n1")
        cluster.wait_ready()
        for control in (file, archive):
            with control.page.expect_download() as download:
                control.click()
            assert b"rates" in download.value.path().read_bytes()

        owner.context.clear_cookies()
        file.click()
        expect(button(owner, "Sign in")).to_be_visible()
