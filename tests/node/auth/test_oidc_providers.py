"""Sign-ins at providers that use the freedoms of the specifications, or depart from them in a known way."""

import time
from urllib.parse import parse_qsl, urlsplit

import pytest

from raftmft.core.identity.admins import accounts
from raftmft.node.auth import oidc_provider as client
from raftmft.node.auth.claims import name_in, no_role, person_in, role_in, user_in
from raftmft.node.runtime.errors import Rejected
from tests.support.browser.provider import CLIENT, SECRET, Provider, new_key

EVE = "eve@example.com"
VERIFIED = {"email": EVE, "email_verified": True}


@pytest.fixture(scope="module")
def running():
    with Provider("127.0.0.2") as server:
        yield server


@pytest.fixture
def server(running):
    running.header, running.metadata, running.more_keys, running.secret = {}, {}, [], SECRET
    return running


def configured(server, claim="email"):
    return accounts.StoredProvider(1, server.url, CLIENT, b"", "openid", claim, {EVE: "viewer"})


def claims_of(server, token, userinfo=None, claim="email"):
    server.claims = {"sub": "1", **token}
    server.userinfo = userinfo and (lambda request: request.answer({"sub": "1", **userinfo}))
    provider = configured(server, claim)
    begun = client.begin(provider, server.secret, f"{server.url}/back")
    code = dict(parse_qsl(urlsplit(server.authorize(begun["url"])).query))["code"]
    return client.finish(provider, server.secret, begun, code)


def user(server, token=VERIFIED, userinfo=None):
    """Returns the user's name, or the reason for the refusal. An administrator must get the same decision."""
    try:
        claims = claims_of(server, token, userinfo)
    except Rejected as refusal:
        return str(refusal)
    role = role_in(claims, configured(server))
    try:
        name = user_in(claims, configured(server))
    except Rejected as refusal:
        assert role is None
        return str(refusal)
    assert role == "viewer"
    return name


@pytest.mark.parametrize(
    ("token", "userinfo"),
    [
        ({"email": EVE}, VERIFIED),
        ({"email": EVE}, {"email": EVE, "email_verified": "true"}),
        ({"email": EVE, "email_verified": "true"}, None),
        ({"email": None, "email_verified": None}, VERIFIED),
        ({**VERIFIED, "amr": "pwd"}, None),
    ],
)
def test_a_verified_address_is_accepted_from_the_token_or_from_userinfo(server, token, userinfo):
    assert user(server, token, userinfo) == EVE


@pytest.mark.parametrize(
    ("token", "userinfo"),
    [
        ({"email": EVE}, {"email": "other@example.com", "email_verified": True}),
        ({"email": EVE}, {"email_verified": True}),
        ({"email": EVE}, {"email": EVE, "email_verified": "false"}),
        ({"email": EVE, "email_verified": False}, VERIFIED),
        ({"email_verified": True}, {"email": EVE}),
    ],
)
def test_email_verified_applies_only_to_the_address_beside_it(server, token, userinfo):
    assert "is not verified" in user(server, token, userinfo)


def test_userinfo_about_another_subject_verifies_nothing(server):
    outcome = user(server, {"email": EVE}, {**VERIFIED, "sub": "2"})
    assert "no claim email_verified" in outcome and "sub does not match" in outcome


def test_userinfo_does_not_replace_the_claims_of_the_token(server):
    claims = claims_of(server, {"name": "Eve", "a": {}, **VERIFIED}, {"name": "Other", "a": {"b": "eve"}}, "a.b")
    assert user_in(claims, configured(server, "a.b")) == "eve"
    assert person_in(claims) == {"display_name": "Eve", "email": EVE}


def test_the_refusal_names_the_claim_to_use_with_entra_id(server):
    assert "Entra ID never does, so use --claim preferred_username" in user(server, {"email": EVE}, {"email": EVE})
    assert "use --claim roles" in str(no_role(claims_of(server, {"email": EVE}), configured(server)))


def test_an_issuer_for_all_tenants_is_refused_with_the_remedy(server):
    server.metadata = {"issuer": f"{server.url}/{{tenantid}}/v2.0"}
    assert "your tenant's ID" in user(server)


def test_only_google_may_omit_the_scheme_of_its_issuer(server, monkeypatch):
    token = {**VERIFIED, "iss": server.url.removeprefix("http://")}
    assert "iss" in user(server, token)
    monkeypatch.setattr(client, "GOOGLE", server.url)
    assert user(server, token) == user(server) == EVE


def test_an_administrator_from_ad_fs_is_named_by_the_upn():
    assert name_in({"sub": "a/b+c=", "upn": EVE, "unique_name": "EXAMPLE\\eve"}) == EVE


@pytest.mark.parametrize("methods", [None, ["client_secret_post"], ["client_secret_post", "client_secret_basic"]])
def test_any_client_secret_is_sent_in_a_way_that_the_provider_supports(server, methods):
    server.secret = "a+b/c=d%41:e~f &ü€"
    server.metadata = {"token_endpoint_auth_methods_supported": methods} if methods else {}
    assert user(server) == EVE


def test_a_new_signing_key_is_used_at_once(server):
    assert user(server) == EVE
    server.key = server.signer = new_key("two")
    assert user(server) == EVE


@pytest.mark.parametrize(
    "key",
    [
        {"kty": "AKP", "kid": "other", "alg": "ML-DSA-44", "pub": "AA"},
        {"kty": "EC", "kid": "other", "crv": "BP-256", "x": "AA", "y": "AA"},
        {"kty": "RSA", "kid": "other", "x5c": ["AA"]},
        {**new_key("other").as_dict(private=False), "use": "enc", "alg": "RSA-OAEP"},
    ],
    ids=["type", "curve", "only a certificate", "for encryption"],
)
def test_keys_that_cannot_verify_a_token_are_ignored(server, key):
    server.more_keys = [key]
    assert user(server) == EVE
    server.header = {"kid": None}
    assert user(server) == EVE


@pytest.mark.parametrize("header", [{"x5t": "AA", "ver": 1}, {"x5c": ["A" * 2000] * 3}], ids=["unknown", "long"])
def test_the_header_of_a_token_may_have_more_fields(server, header):
    server.header = header
    assert user(server) == EVE


def test_clocks_may_differ_by_minutes_and_a_larger_difference_is_named(server):
    def ahead(seconds):
        now = int(time.time()) + seconds
        return user(server, {**VERIFIED, "iat": now, "nbf": now, "exp": now + 60})

    assert ahead(240) == ahead(-240) == EVE
    assert "clocks" in ahead(3600) and "clocks" in ahead(-3600)
