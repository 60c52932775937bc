"""The panel rejects other origins, forged and expired cookies and password guessing, and it escapes markup."""

import csv
import io
import re
from urllib.parse import quote

import paramiko
import pytest
from playwright.sync_api import expect

from tests.support.browser.people import PASSWORD, Person, invite
from tests.support.browser.provider import Provider
from tests.support.browser.steps import FAST_STATUS, visit
from tests.support.cluster.harness import wait_for
from tests.support.core.machine_world import key_line
from tests.support.one_time_codes import code

pytestmark = [pytest.mark.timings(FAST_STATUS, {"node.auth.logins.REFUSALS_DELAY_S": 0.1}), pytest.mark.contract(9)]
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def cluster(shared_cluster):
    return shared_cluster


@pytest.fixture(scope="module")
def ann(cluster):
    return Person(cluster, "ann").enrolled()


def test_an_unauthenticated_client_gets_only_the_static_page(cluster, ann):
    nobody = Person(cluster)
    front = nobody.ask("GET", "/")
    policy = front.headers["content-security-policy"]
    assert front.status == 200 and "default-src 'none'" in policy and "unsafe" not in policy
    assert nobody.ask("GET", "/", if_none_match=front.headers["etag"]).status == 304
    for path, methods in ann.ask("GET", "/api/v1/openapi.json").json["paths"].items():
        assert {nobody.ask(method.upper(), re.sub(r"{\w+}", "1", path)).status for method in methods} == {401}, path
    for path in ("events", "backup", "audit.csv", "audit.jsonl", "transfers.csv", "amount"):
        assert nobody.ask("GET", f"/panel/{path}").status == 401
    for path in ("/static/../__init__.py", "/static/%2e%2e/api/v1/users", "/panel/../api/v1/users"):
        assert nobody.ask("GET", path).status == 404


def test_a_role_change_applies_on_other_members_immediately(cluster):
    person = Person(cluster).enrolled("viewer")
    assert person.ask("POST", "/api/v1/users", {"name": "by-role"}).status == 403
    cluster.run("admin", "set-role", person.name, "operator")
    assert person.ask("POST", "/api/v1/users", {"name": "by-role"}, "n3").status == 200
    assert person.ask("PATCH", f"/api/v1/admins/{person.name}", {"role": "admin"}).status == 403
    assert person.ask("GET", "/panel/backup").status == 403


@pytest.mark.parametrize("end", ["sign-out", "disable", "reset", "remove"])
def test_a_revoked_cookie_is_refused_by_every_member_and_its_stream_ends(cluster, end):
    person = Person(cluster).enrolled()
    kept = dict(person.cookies)
    assert person.is_in() == {True}
    with person.asking("GET", "/panel/events", node="n3") as stream:
        assert stream.readline().startswith(b"data: ")
        person.ask("POST", "/panel/sign-out") if end == "sign-out" else cluster.run("admin", end, person.name)
        assert len(stream.read(1 << 16)) < 1 << 16
    assert (person.sign_in().status == 200) == (end == "sign-out")
    cluster.run("admin", "enable", person.name, check=False)
    person.cookies = kept
    assert person.is_in() == {False}


def test_forged_cookies_are_refused_and_cookies_and_tokens_are_not_interchangeable(cluster, ann):
    forger = Person(cluster)
    ((name, real),) = ann.cookies.items()
    token = cluster.run("admin-token", "create", "no-cookie", "--role", "admin").stdout.decode().strip()
    for value in (real[:-8] + "A" * 8, real[:-1], "", "\xff", token, invite(cluster, "not-yet").partition("=")[2]):
        forger.cookies = {name: value}
        assert forger.is_in() == {False}, value
    assert forger.ask("GET", "/api/v1/users", authorization=f"Bearer {real}").status == 401
    assert forger.accept(f"token={real}").status == 403


def test_an_invitation_works_once(cluster):
    person = Person(cluster)
    first = invite(cluster, person.name)
    second = invite(cluster, person.name)
    assert person.accept(first).status == 403
    assert person.accept(second, "short").status == 400
    assert {"HttpOnly", "SameSite=strict"} <= set(person.accept(second).headers["set-cookie"].split("; "))
    assert person.accept(second).status == 403
    assert b"admin reset" in cluster.run("admin", "invite", person.name, check=False).stderr


def test_a_refusal_does_not_say_what_was_wrong_but_the_audit_log_does(cluster):
    person = Person(cluster).enrolled()
    assert person.sign_in(code=(used := code(person.seed, 1))).status == 200
    answers = [
        person.sign_in("n2", **wrong)
        for wrong in ({"code": used}, {"code": code(person.seed, 9)}, {"password": PASSWORD + "!"}, {"name": "nobody"})
    ]
    assert {(answer.status, answer.body, answer.headers["set-cookie"]) for answer in answers} == {
        (403, answers[0].body, None)
    }
    wait_for(
        "four reasons",
        lambda: (
            len(
                {
                    record["outcome"]
                    for record in cluster.audit("--kind", "login_refused")
                    if record["address"] == person.address
                }
            )
            == 4
        ),
    )


def test_a_repeated_wrong_password_does_not_block_its_address(cluster):
    person = Person(cluster).enrolled()
    assert {person.sign_in(password="old", code="000000").status for _ in range(30)} == {403}
    assert person.sign_in().status == 200


def test_wrong_passwords_are_delayed_and_lock_nobody_out(cluster):
    person = Person(cluster).enrolled()
    guesser = Person(cluster)
    answers = [guesser.sign_in(name=person.name, password=str(number)).status for number in range(30)]
    assert answers[:10] == [403] * 10 and answers.count(429) > 10
    assert person.sign_in().status == 200


@pytest.mark.parametrize(
    "headers",
    [
        {"x_raftmft_panel": None},
        {"sec_fetch_site": "cross-site"},
        {"sec_fetch_site": "same-site"},
        {"origin": "null"},
        {"origin": "http://127.0.0.1:1"},
    ],
)
def test_a_cookie_is_accepted_only_in_requests_from_the_panel(ann, headers):
    assert ann.ask("POST", "/api/v1/users", {"name": "forged"}, **headers).status == 401
    assert ann.ask("POST", "/panel/sign-out", **headers).status == 403


def test_a_page_on_another_port_of_the_host_cannot_call_or_frame_the_panel(page, cluster, ann):
    """To a browser that is the same site: it sends the cookie along."""
    panel = cluster.node("n1")["admin"]
    other = page.context.new_page()
    with Provider("127.0.0.1") as site:
        other.goto(site.url)
        read = other.evaluate(
            """async (panel) => {
          const body = JSON.stringify({ name: "forged" });
          const asked = [{}, { method: "POST", body, mode: "no-cors" },
            { method: "POST", body, headers: { "x-raftmft-panel": "1" } }];
          const frame = Object.assign(document.createElement("iframe"), { src: panel });
          await new Promise((onload) => document.body.append(Object.assign(frame, { onload })));
          return Promise.all(asked.map((how) => fetch(`${panel}/api/v1/users`, { credentials: "include", ...how })
            .then((answer) => answer.text(), () => "")));
        }""",
            panel,
        )
    assert read == [""] * 3 and ann.ask("GET", "/api/v1/users/forged").status == 404
    assert other.frames[1].locator("#panel").count() == 0


def test_names_chosen_by_partners_are_escaped_in_pages_and_csv(page, cluster, ann):
    name = f"{MARKUP}\u202efdp.exe"
    shown = f"{MARKUP}\\u202efdp.exe"
    cluster.run("user", "add", MARKUP, "--password-stdin", input=b"sesame")
    assert ann.ask("POST", f"/api/v1/users/{quote(MARKUP)}/keys", {"key": key_line(3, comment=MARKUP)}).status == 200
    with paramiko.Transport(cluster.node("n1")["sftp"]) as transport, pytest.raises(paramiko.AuthenticationException):
        transport.connect(username=f"=1+1;@2{MARKUP}", password="wrong")
    wait_for("the refusal", lambda: cluster.audit("--user", f"=1+1;@2{MARKUP}"))
    with paramiko.Transport(cluster.node("n1")["sftp"]) as transport:
        transport.connect(username=MARKUP, password="sesame")
        sftp = transport.open_sftp_client()
        sftp.putfo(io.BytesIO(b"x"), name)
        sftp.symlink(name, "link")
        with sftp.open(f"{name}2", "w"):
            wait_for("the upload to be registered", lambda: ann.ask("GET", "/api/v1/uploads").json["uploads"])
            for place, text in (
                ("users", MARKUP),
                (f"user?name={quote(MARKUP)}", f"ed25519{MARKUP}"),
                ("sessions", MARKUP),
                ("uploads", shown),
                ("audit", shown),
                ("audit", f"@2{MARKUP}"),
                (f"file?path={quote(f'/{MARKUP}/{name}')}", shown),
                (f"files?path=/{quote(MARKUP)}", f"link → {shown}"),
            ):
                visit(page, place)
                expect(page.get_by_role("main")).to_contain_text(text)
                assert not page.locator("main img").count() and "\u202e" not in page.inner_text("main")
    page.get_by_role("link", name=shown).click()
    expect(page.get_by_text("(1 byte)")).to_be_visible()
    table = ann.ask("GET", "/panel/audit.csv?kind=login_refused").body.decode("utf-8-sig")
    assert f"'=1+1;'@2{MARKUP}" in [record["user"] for record in csv.DictReader(io.StringIO(table))]
