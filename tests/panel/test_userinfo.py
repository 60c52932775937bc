"""The userinfo endpoint supplies the role claim when the ID token lacks it. No failure of it grants a role."""

import gzip
import itertools
import json
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import pytest
from joserfc import jwt

from raftmft.core.identity.admins import accounts
from raftmft.node.auth import oidc_provider as client
from raftmft.node.auth.claims import name_in, no_role, role_in
from raftmft.node.runtime.errors import Rejected
from raftmft.outbound import https
from tests.support.browser.provider import CLIENT, SECRET, Provider, new_key

INFO = {"sub": "1", "preferred_username": "eve", "groups": ["admins"]}


@pytest.fixture(scope="module")
def server():
    with Provider("127.0.0.2") as server:
        yield server


def sign_in(server, userinfo, metadata=None, claim="groups", **id_claims):
    """Returns "NAME as ROLE", or the reason for the refusal."""
    server.userinfo, server.metadata, server.claims = userinfo, metadata or {}, {"sub": "1", **id_claims}
    provider = accounts.StoredProvider(
        1,
        server.url,
        CLIENT,
        b"",
        "openid",
        claim,
        {"admins": "admin", "staff": "viewer", "eve@example.com": "operator"},
    )
    begun = client.begin(provider, SECRET, f"{server.url}/back")
    code = dict(parse_qsl(urlsplit(server.authorize(begun["url"])).query))["code"]
    try:
        claims = client.finish(provider, SECRET, begun, code)
    except Rejected as refusal:
        return str(refusal)
    role = role_in(claims, provider)
    return f"{name_in(claims)} as {role}" if role else str(no_role(claims, provider))


def answering(*args, **kwargs):
    return lambda request: request.answer(*args, **kwargs)


def compressed(value):
    def respond(request):
        request.answer("", kind="application/json", **{"content-encoding": "gzip"})
        request.wfile.write(gzip.compress(json.dumps(value).encode()))

    return respond


def test_userinfo_is_used_only_if_the_id_token_lacks_the_claim(server):
    assert sign_in(server, answering(INFO)) == sign_in(server, compressed(INFO)) == "eve as admin"
    assert sign_in(server, answering(INFO), preferred_username="eva") == "eva as admin"
    assert sign_in(server, answering(INFO), groups=["staff"]) == "1 as viewer"
    assert sign_in(server, answering(INFO), groups=[]) == "1 has no role by the claim groups"
    for userinfo in (None, answering({"sub": "1"})):
        assert "the provider did not send it" in sign_in(server, userinfo)


def test_the_id_token_does_not_verify_an_address_from_userinfo(server):
    info = {"sub": "1", "email": "eve@example.com"}
    assert "no role" in sign_in(server, answering(info), claim="email", email_verified=True)
    assert sign_in(server, answering({**info, "email_verified": True}), claim="email").endswith("as operator")


@pytest.mark.parametrize(
    ("userinfo", "cause"),
    [
        (answering({**INFO, "sub": "2"}), "sub does not match"),
        (answering({"groups": ["admins"]}), "sub does not match"),
        (answering(INFO, 401), "status 401"),
        (answering(INFO, 302, location="/keys"), "status 302"),
        (answering("<html>"), "Expecting value"),
        (answering("[" * 100_000), "while decoding a JSON array"),
        (answering("{}", **{"content-length": "9"}), "IncompleteRead"),
        (compressed({**INFO, "padding": " " * client.MAX_ANSWER_BYTES}), "larger than"),
    ],
)
def test_a_failure_is_named_and_grants_nothing(server, userinfo, cause):
    outcome = sign_in(server, userinfo)
    assert "userinfo request failed" in outcome and cause in outcome


def test_a_slow_response_is_given_up(server, monkeypatch):
    def slowly(request):
        monkeypatch.setattr(https, "time", SimpleNamespace(monotonic=itertools.count(step=60).__next__))
        request.answer(INFO)

    assert "took longer than" in sign_in(server, slowly)


def test_the_access_token_is_not_sent_to_an_address_without_https(server):
    endpoint = server.url.replace("http:", "ftp:")
    assert "does not use https" in sign_in(server, answering(INFO), {"userinfo_endpoint": endpoint})


def test_a_signed_response_is_verified(server):
    def signed(key=server.key, **changes):
        claims = {**INFO, "iss": server.url, "aud": CLIENT, **changes}
        return answering(jwt.encode({"alg": "RS256", "kid": "one"}, claims, key), kind="application/jwt")

    assert sign_in(server, signed()) == "eve as admin"
    for wrong in (
        signed(new_key()),
        signed(aud="other"),
        signed(iss="other"),
        signed(sub="2"),
        answering("a.b.c.d.e", kind="application/jwt"),
    ):
        assert "userinfo request failed" in sign_in(server, wrong)


@pytest.mark.parametrize("marks", [{"hasgroups": True}, {"_claim_names": {"groups": "src1"}}])
def test_group_overage_is_named_with_the_next_step(server, marks):
    outcome = sign_in(server, answering({}, 401), **marks)
    assert "group overage" in outcome and "app roles" in outcome and "assigned to the application" in outcome
    assert sign_in(server, None, claim="roles", roles=["staff"], **marks) == "1 as viewer"
