"""Single sign-on: the configured claim determines the role, and invalid tokens are rejected."""

import pytest
from playwright.sync_api import expect

from tests.support.browser.people import Person
from tests.support.browser.provider import CLIENT, SECRET, Provider, new_key
from tests.support.cluster.harness import wait_for

EVE = {"sub": "1", "preferred_username": "eve", "realm": {"roles": ["staff", "cn=ops,dc=example"]}}


@pytest.fixture(scope="module")
def cluster(module_clusters):
    return module_clusters(3)


@pytest.fixture(scope="module")
def ann(cluster):
    return Person(cluster, "ann").enrolled()


@pytest.fixture(scope="module")
def provider(cluster):
    with Provider("127.0.0.2") as provider:
        cluster.run(
            "admin",
            "oidc",
            "set",
            provider.url + "/",
            "--client-id",
            CLIENT,
            "--secret-file",
            "-",
            "--claim",
            "realm.roles",
            "--grant",
            "staff=viewer",
            "--grant",
            "cn=ops,dc=example=operator",
            input=f"{SECRET}\r\n".encode("utf-8-sig"),
        )
        yield provider


def way_back(person, provider, **claims):
    provider.claims = {**EVE, **claims}
    return "/" + provider.authorize(person.ask("POST", "/panel/oidc").json["url"]).split("/", 3)[3]


def comes_as(person, path):
    """The role, or why not. The way back leads to another member."""
    answer = person.ask("GET", path, node="n2", sec_fetch_site="cross-site")
    assert answer.status == 303
    return person.ask("GET", "/panel/me").json["role"] or answer.headers["location"].partition("refused=")[2]


def test_single_sign_on_works_in_a_browser_only_with_a_role(stranger, cluster, provider):
    stranger.goto("/")
    for roles, seen in (([], "did not assign you a role"), (EVE["realm"]["roles"], "eve (operator)")):
        provider.claims = {**EVE, "realm": {"roles": roles}}
        stranger.get_by_role("button", name="Use single sign-on").click()
        stranger.get_by_role("link", name="Continue").click()
        expect(stranger.get_by_text(seen)).to_be_visible()
    assert cluster.audit("--user", "admin:eve")[-1]["target"] == "sign-in by oidc"
    assert SECRET.encode() not in cluster.run("admin", "oidc", "show", "-o", "json").stdout


@pytest.mark.parametrize(
    ("claims", "outcome"),
    [
        ({}, "operator"),
        ({"realm": {"roles": "staff"}}, "viewer"),
        ({"realm": {"roles": "no-staff"}}, "permission"),
        ({"realm": 5}, "permission"),
        ({"sub": "2", "preferred_username": "ann"}, "exists"),
        ({"nonce": "old"}, "invalid"),
        ({"aud": "another"}, "invalid"),
        ({"aud": "another", "azp": CLIENT}, "invalid"),
        ({"exp": 1}, "invalid"),
        ({"iss": "http://127.0.0.2:1"}, "invalid"),
    ],
)
def test_the_claims_of_the_token_determine_the_role_or_the_refusal(cluster, provider, ann, claims, outcome):
    person = Person(cluster)
    assert comes_as(person, way_back(person, provider, **claims)) == outcome


def test_a_wrongly_signed_token_and_a_response_for_another_browser_are_refused(cluster, provider, monkeypatch):
    person = Person(cluster)
    other = Person(cluster)
    path = way_back(other, provider)
    assert comes_as(person, path) == "invalid"
    way_back(person, provider)
    assert comes_as(person, path) == "invalid"
    assert comes_as(other, path) == "operator"
    monkeypatch.setattr(provider, "signer", new_key())
    assert comes_as(person, way_back(person, provider)) == "invalid"


def test_userinfo_gives_the_role_and_its_failure_changes_nothing(cluster, provider, monkeypatch):
    def signs_in(answer, status=200, **claims):
        monkeypatch.setattr(provider, "userinfo", lambda request: request.answer(answer, status))
        person = Person(cluster)
        return comes_as(person, way_back(person, provider, sub="4", preferred_username="uma", realm=None, **claims))

    assert signs_in({**EVE, "sub": "4"}) == "operator"
    assert signs_in({"sub": "4", "realm": {"roles": ["staff"]}}, 500) == "invalid"
    assert signs_in({}, _claim_names={"realm.roles": "src1"}) == "group_overage"
    assert b"operator" in next(row for row in cluster.run("admin", "list").stdout.splitlines() if b"uma" in row)
    wait_for("the advice", lambda: any("app roles" in record["outcome"] for record in cluster.audit()))


def test_a_removed_provider_is_no_longer_offered(lone, provider):
    lone.run(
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
    )
    assert Person(lone).ask("POST", "/panel/oidc").status == 200
    lone.run("admin", "oidc", "remove")
    assert 400 <= Person(lone).ask("POST", "/panel/oidc").status < 500


def test_a_locally_disabled_administrator_stays_out_under_any_name(cluster, provider):
    person = Person(cluster)
    assert comes_as(person, way_back(person, provider, sub="3", preferred_username="max")) == "operator"
    cluster.run("admin", "disable", "max")
    assert comes_as(person, way_back(person, provider, sub="3", preferred_username="maxi")) == "disabled"
