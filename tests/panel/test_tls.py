"""The panel and an identity provider both use HTTPS, with certificates from a private CA."""

import ssl

import pytest
import trustme
from playwright.sync_api import expect

from tests.support.browser.provider import CLIENT, SECRET, Provider


@pytest.fixture
def site():
    return trustme.CA()


@pytest.fixture
def cluster(clusters, tmp_path, site, monkeypatch):
    site.cert_pem.write_to_path(tmp_path / "site.crt")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "site.crt"))
    for other in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(other, raising=False)
    cluster = clusters(1, start=False)
    site.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(cluster.folder / "n1/site.pem")
    with open(cluster.folder / "n1/raftmft.toml", "a") as settings:
        # As in a container: admin_url is the end of a tunnel, but the browser takes another way.
        settings.write('admin_certificate = "site.pem"\nadmin_url = "https://localhost:1"\n')
    return cluster.start()


def test_only_a_provider_of_a_known_authority_is_trusted_and_the_cookie_is_secure(browser, cluster, site, monkeypatch):
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        for authority in (trustme.CA(), site):
            authority.issue_cert("127.0.0.2").configure_cert(tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
            with Provider("127.0.0.2", tls) as provider:
                provider.claims = {"sub": "eve", "groups": ["staff"]}
                told = cluster.run(
                    "admin",
                    "oidc",
                    "set",
                    provider.url,
                    "--client-id",
                    CLIENT,
                    "--secret-file",
                    "-",
                    "--grant",
                    "staff=viewer",
                    input=SECRET.encode(),
                ).stdout.decode()
                assert told.split()[-1] == "https://localhost:1/panel/oidc/callback"
                page.goto(cluster.node("n1")["admin"].replace("http:", "https:"))
                page.get_by_role("button", name="Use single sign-on").click()
                if authority is site:
                    page.get_by_role("link", name="Continue").click()
                wanted = "The cluster is healthy" if authority is site else "CERTIFICATE_VERIFY"
                expect(page.get_by_text(wanted)).to_be_visible()
        (cookie,) = context.cookies()
        assert cookie["name"].startswith("__Host-") and cookie["secure"] and cookie["httpOnly"]
    monkeypatch.setenv("RAFTMFT_ADMIN_TUNNEL", "kubectl port-forward")
    invited = cluster.run("admin", "invite", "ann", "--role", "admin")
    assert invited.stdout.startswith(b"https://localhost:1/#/") and b"kubectl port-forward" in invited.stderr
