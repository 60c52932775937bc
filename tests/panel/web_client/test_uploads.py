"""An upload in the web client survives the loss of its node, a pause, a reload and the end of the sign-in."""

import math
import os
import random

from blake3 import blake3
from playwright.sync_api import expect

from tests.support import tiers
from tests.support.browser.balancer import Balancer
from tests.support.browser.client_steps import button, choose, client_tab, names, sign_in, upload_rows
from tests.support.browser.steps import ONE_NODE
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import wait_for

MB = 1_000_000


def digest_of(path):
    return blake3().update_mmap(path).hexdigest()


def wait_until_stalled(page, balancer):
    # Playwright handles the browser's events only during its own calls.
    wait_for("the upload to reach the balancer's limit", lambda: page.title() and balancer.is_stalled, 180)


def test_a_large_upload_finishes_although_its_node_is_killed(browser, cluster, tmp_path):
    size_mb = tiers.scaled(110, 200)
    source = tmp_path / "large.bin"
    copy = tmp_path / "copy.bin"
    with source.open("wb") as file:
        for _ in range(size_mb):
            file.write(os.urandom(MB))
    first = cluster.leader()
    second, third = (name for name in cluster.names if name != first)
    with (
        Balancer({name: cluster.https_url(name) for name in (first, second, third)}) as balancer,
        client_tab(browser, balancer.url) as page,
    ):
        responses = []
        page.on("response", lambda response: "/uploads" in response.url and response.ok and responses.append(response))
        sign_in(page, *demo_login(cluster))
        balancer.stall_after(100 * MB)
        choose(page, source)
        wait_until_stalled(page, balancer)
        assert set(balancer.sent) == {first}
        assert not Session(cluster, third).get("/files/").json()["entries"]

        cluster.kill(first)
        balancer.stall_after(math.inf)
        expect(upload_rows(page, "done")).to_contain_text("large.bin")
        expect(names(page)).to_have_text(["large.bin"])
    methods = [response.request.method for response in responses]
    assert methods.count("POST") == 1
    assert 64 << 20 <= int(responses[methods.index("HEAD")].headers["upload-offset"]) < 102 * MB
    cluster.sftp(third, f"get large.bin {copy}\n")
    assert digest_of(copy) == digest_of(source)
    assert [record["member"] for record in cluster.audit("--kind", "publish", node=third)] == [second]


@ONE_NODE
def test_an_upload_continues_after_a_pause_a_reload_and_a_new_sign_in_but_never_for_another_user(
    browser, cluster, tmp_path
):
    source = tmp_path / "film.mp4"
    source.write_bytes(random.Random(1).randbytes(4 * MB))
    cluster.run("user", "add", "other", "--protocols", "https", "--password-stdin", input=b"sesame\n")
    created = []
    warnings = []

    def send_a_part(start):
        balancer.stall_after(MB)
        start()
        wait_until_stalled(page, balancer)

    def on_response(response):
        if response.url.endswith("/uploads") and response.status == 201:
            created.append(response.headers["location"])

    with Balancer({"n1": cluster.https_url()}) as balancer, client_tab(browser, balancer.url) as page:
        page.on("response", on_response)
        page.on("dialog", lambda dialog: (warnings.append(dialog.type), dialog.accept()))
        sign_in(page, *demo_login(cluster))
        send_a_part(lambda: choose(page, source))
        button(page, "Pause film.mp4").click()
        expect(button(page, "Resume film.mp4")).to_be_focused()
        assert "film" not in page.evaluate("JSON.stringify(localStorage)")

        page.reload()
        assert warnings == ["beforeunload"]
        choose(page, source)
        button(page, "Pause film.mp4").click()
        page.context.clear_cookies()
        button(page, "Resume film.mp4").click()
        expect(page.get_by_text("Your uploads will continue when you sign in again.")).to_be_visible()
        balancer.stall_after(math.inf)
        sign_in(page, *demo_login(cluster))
        expect(names(page)).to_have_text(["film.mp4"])
        assert Session(cluster).get("/files/film.mp4").content == source.read_bytes()
        assert len(created) == 1 and page.evaluate("localStorage.length") == 0

        send_a_part(lambda: choose(page, source.rename(tmp_path / "cancelled.mp4")))
        with page.expect_response(lambda response: response.request.method == "DELETE"):
            button(page, "Cancel cancelled.mp4").click()
        assert Session(cluster).head(created[1], headers={"Tus-Resumable": "1.0.0"}).status_code == 404

        (changing := tmp_path / "changing.mp4").write_bytes(bytes(9 * MB))
        os.utime(changing, (1e9, 1e9))
        send_a_part(lambda: choose(page, changing))
        changing.touch()
        balancer.stall_after(math.inf)
        expect(upload_rows(page, "failed")).to_contain_text("may have been changed")
        button(page, "Dismiss changing.mp4").click()
        assert Session(cluster).head("/files/changing.mp4").status_code == 404

        # Another user signs in, in another tab of this browser.
        send_a_part(lambda: choose(page, (tmp_path / "cancelled.mp4").rename(tmp_path / "private.mp4")))
        page.context.clear_cookies()
        with page.context.new_page() as tab:
            tab.goto("/")
            sign_in(tab, "other", "sesame")
        expect(page.get_by_role("banner")).to_contain_text("other")
        expect(page.locator(".uploads")).to_have_count(0)
        expect(page.get_by_role("alert")).to_contain_text("1 upload did not finish, because another user")
        balancer.stall_after(math.inf)
        button(page, "Sign out").click()
        expect(button(page, "Sign in")).to_be_visible()
        assert page.evaluate("localStorage.length") == 0
    assert not Session(cluster, auth=("other", "sesame")).get("/files/").json()["entries"]
