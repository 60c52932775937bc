"""An automatic ban stops guessing, but not the people who are signed in, however they reach the cluster."""

import http.client
import io
import secrets
import socket
import ssl
from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import pytest
import requests

from tests.support.clients.ftps import ftplib_client, relay
from tests.support.clients.https import TIMEOUT_S, Session, demo_login
from tests.support.cluster.gateways import gateway
from tests.support.cluster.harness import wait_for
from tests.support.cluster.share_links import create

pytestmark = pytest.mark.contract("guarantees")

OFFICE = "127.0.0.1"
REVERSE_PROXY = "127.0.0.2"
BALANCER = "127.0.0.3"
LINK_PASSWORD = {"password": "a long password 1"}
TUS = {"tus-resumable": "1.0.0", "content-type": "application/offset+octet-stream"}


def get(url, ca, source, headers):
    """Returns the status and Retry-After of a request from the office, on a new connection."""
    with (
        socket.create_connection((OFFICE, urlsplit(url).port), TIMEOUT_S, (source, 0)) as plain,
        closing(http.client.HTTPConnection(OFFICE)) as connection,
    ):
        if source == BALANCER:
            plain.sendall(f"PROXY TCP4 {OFFICE} {OFFICE} {plain.getsockname()[1]} 443\r\n".encode())
        connection.sock = ssl.create_default_context(cafile=ca).wrap_socket(plain, server_hostname=OFFICE)
        connection.request("GET", "/files/", headers=headers | {"x-forwarded-for": OFFICE})
        response = connection.getresponse()
        return response.status, int(response.headers.get("retry-after", 0))


def test_an_automatic_ban_blocks_only_passwords_until_a_manual_ban_overlaps(cluster):
    for option in (
        ("guess.always", "none"),
        ("guess.ban_after", "2"),
        ("https.trusted_proxies", REVERSE_PROXY),
        ("proxy.trusted", BALANCER),
    ):
        cluster.run("config", "set", *option)
    relay(cluster, "n2", "n3")
    script = Session(cluster)
    browser = Session(cluster, auth=None)
    visitor = Session(cluster, auth=None)
    browser.headers.update({"x-raftmft-client": "1", "connection": "close"})
    credentials = dict(zip(("user", "password"), demo_login(cluster), strict=True))
    cookie = {"cookie": browser.post("/api/sign-in", json=credentials).headers["set-cookie"].partition(";")[0]}
    basic = {"authorization": script.put("/files/a", data=b"a").request.headers["authorization"]}
    key = script.post("/api/api-keys", json={"name": "job"}).json()["key"]
    public = create(script, "/a")[0]
    locked = create(script, "/a", **LINK_PASSWORD)[0]
    assert visitor.post(f"{locked}/unlock", json=LINK_PASSWORD).ok
    upload = browser.post("/uploads", data=b"1", headers=TUS | {"upload-length": "2", "upload-metadata": "path L2I="})
    assert upload.status_code == 201, upload.text

    with gateway(cluster) as dmz, ExitStack() as stack:
        ftp_clients = [
            stack.enter_context(ftplib_client(*way)) for way in ((cluster, "n1"), (cluster, "n2"), (dmz.front, "n1"))
        ]
        assert script.get("/files/").ok
        wait_for("the ban", lambda: script.get("/files/", auth=("demo", secrets.token_hex())).status_code == 403)
        cluster.settle()
        stranger = Session(cluster, auth=None)
        for refusal in (
            script.get("/files/"),
            script.get("/files/", auth=("demo", key[:-5] + "AAAAA")),
            browser.post("/api/sign-in", json=credentials),
            stranger.get(f"{locked}/info"),
            stranger.post(f"{locked}/unlock", json=LINK_PASSWORD),
            stranger.get(f"{locked}/files/", auth=("", LINK_PASSWORD["password"])),
        ):
            assert (refusal.status_code, refusal.json()["code"]) == (403, "login_refused"), refusal.url
            assert "too many failed logins; try again in" in refusal.text
        for url in (cluster.https_url("n1"), cluster.https_url("n2"), dmz.front.https_url()):
            for source in (OFFICE, REVERSE_PROXY, BALANCER):
                assert get(url, cluster.ca, source, cookie) == (200, 0)
                status, retry_s = get(url, cluster.ca, source, basic)
                assert status == 403 and 0 < retry_s <= 600
        assert browser.patch(upload.headers["location"], data=b"2", headers=TUS | {"upload-offset": "1"}).ok
        assert script.get("/files/b", auth=("demo", key)).text == "12"
        assert stranger.get(f"{public}/files/").text == visitor.get(f"{locked}/files/").text == "a"
        for number, client in enumerate(ftp_clients * 2):
            client.storbinary(f"STOR {number}", io.BytesIO(b"c"))
        with pytest.raises((EOFError, OSError)):
            ftplib_client(dmz.front, "n1")

    (entry,) = (one for one in cluster.status("n2")["attention"] if one["kind"] == "banned-users")
    assert entry["command"] == f"raftmft ban remove {OFFICE}/32"
    cluster.run("ban", "add", "127.0.0.0/31", "--force")
    cluster.settle()
    assert get(cluster.https_url(), cluster.ca, REVERSE_PROXY, cookie) == (403, 0)
    with pytest.raises(requests.ConnectionError):
        browser.get("/files/")
