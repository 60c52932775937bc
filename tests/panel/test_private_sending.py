"""A clerk whose root is a shared folder with a move rule sends a file. The user demo is another member of it."""

import ftplib
import json
import os
import subprocess

import pytest
from playwright.sync_api import expect

from raftmft.cli.common.client import Client
from tests.support.browser.client_steps import button, choose, client_tab, downloaded, names, sign_in, zip_content
from tests.support.clients.ftps import ftplib_client
from tests.support.clients.https import Session
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.mailbox import Mailbox

pytestmark = [
    pytest.mark.usefixtures("faulty_hosts"),
    pytest.mark.timings(FAST_SWEEP, {"features.share_links.expiry.LOOK_EVERY_S": 0.2}),
]
CLERK = ("clerk", "the password of the clerk")
LAWYER = "lawyer@example.org"
ABSENT = "absent@example.org"
CONTENT = os.urandom(2 << 20)
VALID_S = 300
"""The page offers only days, but deletions distrust a clock that jumps by more than ten minutes."""


@pytest.fixture
def mailbox(cluster):
    with Mailbox() as mailbox:
        mailbox.set_up(cluster)
        yield mailbox


def set_up(cluster, url):
    cluster.switch_off_trash()  # so that an expired sending frees its space
    cluster.run("config", "set", "https.public_url", url)
    cluster.run(
        "user", "add", "clerk", "--password-stdin", "--protocols", "all", "--links", "share", input=CLERK[1].encode()
    )
    cluster.run("folder", "add", "prices")
    for user in ("clerk", "demo"):
        cluster.run("folder", "grant", "prices", "--user", user, "--at", "/", "--rights", "all")
    cluster.run("retention", "set", "/:prices", "--trash", "30d", "--versions", "5", "--yes")
    cluster.run("rule", "add", "take", "--on", "upload", "--do", "move to=/:prices/taken/")


def check_that_demo_finds_only_the_price_list(cluster, node, path, directory):
    with Session(cluster, node) as api:
        assert [one["name"] for one in api.get("/files/").json()["entries"]] == ["taken"]
        assert [one["path"] for one in api.get("/api/search?q=.csv").json()["entries"]] == ["/taken/prices.csv"]
        assert list(zip_content(api.get("/zip?dir=/").content)) == ["taken/prices.csv"]
        assert api.get("/api/trash").json()["items"] == []
        assert api.get("/api/link-history?q=salaries").json()["links"] == []
        assert [api.get(start + path).status_code for start in ("/files", "/api/versions?path=")] == [404, 404]
    with ftplib_client(cluster, node) as ftp:
        assert [
            [name for name, facts in ftp.mlsd(one) if facts["type"] in ("dir", "file")] for one in ("/", "/taken")
        ] == [["taken"], ["prices.csv"]]
        with pytest.raises(ftplib.error_perm, match="550"):
            ftp.retrbinary(f"RETR {path}", print)
    for protocol in ("-O", "-s"):  # scp's own protocol, and SFTP
        (copy := directory / protocol).mkdir(parents=True)
        results = [
            subprocess.run(
                ["scp", "-qrT", protocol, "-F", cluster.folder / "ssh_config", f"{node}:{source}", copy], check=False
            ).returncode
            for source in ("/*", "/.*-sendings", path)
        ]
        assert results == [0, 1, 1]
        assert sorted(one.name for one in copy.rglob("*")) == ["prices.csv", "taken"]


def chunk_bytes(cluster, name):
    lines = Client(cluster.node(name)["data_dir"], None).get("/metrics").splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith("raftmft_chunk_bytes"))


def test_a_sending_stays_private_and_leaves_only_its_record(browser, cluster, mailbox, tmp_path):
    leader = cluster.leader()
    node, other = (name for name in cluster.names if name != leader)
    url = cluster.https_url(node)
    set_up(cluster, url)
    (tmp_path / "salaries.csv").write_bytes(CONTENT)

    def shorten(route):
        body = route.request.post_data_json
        route.continue_(post_data=body and json.dumps(body | {"expires": f"{VALID_S}s"}))

    with client_tab(browser, url) as clerk, client_tab(browser, url) as lawyer, Session(cluster, node, CLERK) as api:
        sign_in(clerk, *CLERK)
        clerk.route("**/api/links", shorten)
        clerk.get_by_role("link", name="Send", exact=True).click()
        choose(clerk, tmp_path / "salaries.csv", label="Choose files")
        clerk.get_by_label("To", exact=True).fill(f"{LAWYER}, {ABSENT}")
        button(clerk, "Send").click()
        recipients = clerk.get_by_role("table", name="Recipients").locator("tbody tr")
        expect(recipients).to_contain_text(["Accepted by the mail server"] * 2)
        (link,) = api.get("/api/links").json()["links"]
        path = f"{link['path']}/salaries.csv"

        assert api.put("/files/prices.csv", data=b"public").ok
        wait_for("the rule to move an ordinary upload", lambda: api.head("/files/taken/prices.csv").ok)
        check_that_demo_finds_only_the_price_list(cluster, other, path, tmp_path / "before")
        address = mailbox.next_to(LAWYER).url
        lawyer.goto(address)
        assert downloaded(lawyer, names(lawyer).click) == CONTENT
        (use,) = wait_for("the record of the download", lambda: api.get(f"/api/links/{link['id']}").json()["uses"])
        wait_for("all copies", lambda: all(chunk_bytes(cluster, name) >= len(CONTENT) for name in cluster.names))

        cluster.kill(leader)
        for name in cluster.names:
            HostFaults(cluster.folder / name).shift_clock(VALID_S)
        wait_for("the space", lambda: all(chunk_bytes(cluster, name) < 1000 for name in (node, other)))
        cluster.restart(leader)
        cluster.wait_ready(leader)
        wait_for("the space of the killed node", lambda: chunk_bytes(cluster, leader) < 1000)
        assert json.loads(cluster.run("user", "show", "clerk", "-o", "json").stdout)["used_bytes"] == 0
        assert lawyer.evaluate("async (url) => (await fetch(url)).status", f"{address}/info") == 404
        check_that_demo_finds_only_the_price_list(cluster, leader, path, tmp_path / "after")

        clerk.reload()
        expect(clerk.get_by_role("main")).to_contain_text("The files were deleted.")
        expect(clerk.get_by_role("table", name="Sent files")).to_contain_text("salaries.csv")
        expect(recipients).to_contain_text([ABSENT, LAWYER])
        downloads = clerk.get_by_role("table", name="Downloads").locator("tbody tr")
        expect(downloads).to_contain_text([LAWYER])
        expect(downloads.locator("time")).to_have_attribute("datetime", use["time"])
    wait_for("the transfer", lambda: b"salaries.csv" in cluster.run("transfer", "list", "--visitor", LAWYER).stdout)
