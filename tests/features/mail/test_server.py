"""The settings of the mail server, its logins, and the rules that use it."""

from __future__ import annotations

import json
from urllib.parse import parse_qsl

import pytest

from raftmft.core import commands as c
from raftmft.core.options import HOSTS_KEY
from raftmft.features.mail import attention, mailer
from raftmft.features.mail.letter import Letter
from raftmft.node.egress import http
from raftmft.node.egress.errors import Failed
from tests.support.mailbox import PASSWORD, SENDER, Mailbox
from tests.support.node.mail_world import MAIL
from tests.support.rules.action_world import CA_PEM, server_tls
from tests.support.rules.webhook_receiver import receiver

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Session.login_data")]
WITH_TLS = pytest.mark.parametrize("w", ["starttls"], indirect=True)
LOGIN = {"tls": "starttls", "ca": CA_PEM, "user": "files", "password": PASSWORD}
CLIENT = {"tls": "starttls", "ca": CA_PEM, "client_id": "app", "client_secret": "hush-hush"}
RULES = "/api/v1/rules"


async def try_server(w):
    return await w.api.do("POST", f"{MAIL}/test", {"to": "Bob <bob@example.org>"})


async def provider(nursery, status, **answer):
    """Returns the URL of a token endpoint that always gives this answer, and the requests that it gets."""
    body = json.dumps(answer)
    return await receiver(nursery, f"{status} OK\r\nContent-Length: {len(body)}", tls=server_tls(), body=body.encode())


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"server": ""}, "give the server"),
        ({"server": "smtp://h"}, "HOST or HOST:PORT"),
        ({"from": "a@b\r\nBcc: c@d"}, "not an email address"),
        ({"user": "u", "password": "p"}, "needs TLS"),
        ({**LOGIN, "password": ""}, "needs the password"),
        ({**LOGIN, "user": ""}, "needs a user"),
        ({**LOGIN, "password": "two\nlines"}, "line break"),
        ({**LOGIN, "ca": "text"}, "ca: "),
        (CLIENT, "either a tenant or a token URL"),
        ({**CLIENT, "tenant": "a/../b"}, "tenant must be"),
        ({**CLIENT, "tenant": "example.org", "refresh_token": "r"}, "expire after 90 days"),
        ({**CLIENT, "token_url": "http://127.0.0.1/token"}, "https://"),
        ({"refresh_token": "r"}, "only for OAuth"),
    ],
)
async def test_settings_that_cannot_work_get_a_one_line_error(w, fields, says):
    status, line = await w.api.refused("PATCH", MAIL, {"server": "h", "from": SENDER, "tls": "no", **fields})
    assert status == 400 and says in line


@WITH_TLS
async def test_a_stored_secret_is_never_shown_or_sent_elsewhere(w):
    assert PASSWORD not in json.dumps(await w.set_server(**LOGIN)) + repr(w.commands)
    for change in ({"server": "127.0.0.1:1"}, {"ca": ""}, {"user": "other"}):
        assert "give the password again" in (await w.api.refused("PATCH", MAIL, change))[1]
    await w.api.do("PATCH", MAIL, {"from": "other@example.org"})
    assert await try_server(w) == {"ok": True, "answer": "SMTP 250 OK", "member": "n1"}
    shown = await w.set_server(**CLIENT, tenant="example.org")
    assert shown["server"]["secrets"] == ["client_secret"]
    assert "client secret again" in (await w.api.refused("PATCH", MAIL, {"token_url": "https://127.0.0.1:1/"}))[1]


@WITH_TLS
async def test_a_tls_error_names_the_setting_to_correct(w):
    await w.set_server(tls="implicit")
    assert "check the port and the encryption setting" in (await try_server(w))["answer"]
    await w.set_server(tls="starttls")
    assert "raftmft mail set --ca-file" in (await try_server(w))["answer"]


@WITH_TLS
async def test_a_refused_login_is_retried_until_it_is_corrected(w):
    await w.set_server(**LOGIN | {"password": "wrong"})
    assert "answered 535" in (await try_server(w))["answer"]
    assert (await w.attempted(number := await w.queue())).state == "waiting"
    await w.set_server(**LOGIN)
    assert (await w.attempted(number, 2)).state == "done"


@WITH_TLS
async def test_an_access_token_is_cached_and_renewed_after_a_refusal(w, nursery, monkeypatch):
    monkeypatch.setattr("raftmft.node.egress.asyncio_bridge.MAX_USES", 1)
    url, requests = await provider(nursery, 200, access_token="t0ken" * 400, expires_in=3599)
    w.mailbox.access_tokens = {"t0ken" * 400}
    await w.set_server(**CLIENT, token_url=url, scope="mail")
    for _ in range(2):
        assert (await w.attempted(await w.queue())).state == "done"
    assert w.mailbox.logins == [SENDER] * 2 and [dict(parse_qsl(body.decode())) for *_, body in requests] == [
        {"grant_type": "client_credentials", "client_id": "app", "client_secret": "hush-hush", "scope": "mail"}
    ]
    w.mailbox.access_tokens.clear()
    event = await w.attempted(await w.queue())
    assert event.state == "waiting" and "535" in event.error and len(w.mailbox.logins) == 3
    w.mailbox.access_tokens = {"t0ken" * 400}
    assert (await w.attempted(await w.queue())).state == "done" and len(requests) == 2


@WITH_TLS
async def test_the_providers_refusal_is_shown_without_secrets(w, nursery):
    url, requests = await provider(nursery, 400, error="invalid_grant", error_description="1//refresh\r\nhas expired")
    await w.set_server(**CLIENT, token_url=url, refresh_token="1//refresh")
    assert "no access token (invalid_grant: HIDDEN has expired)" in (await try_server(w))["answer"]
    assert b"grant_type=refresh_token" in requests[0][2] and not w.mailbox.logins


@WITH_TLS
async def test_a_tenant_implies_microsofts_endpoint_and_scope(w, monkeypatch):
    async def request(_machine, _settings, _method, url, _headers, body, **_):
        asked.append((url, dict(parse_qsl(body.decode()))["scope"]))
        return http.Answer(502, {}, b"<html>")

    asked = []
    monkeypatch.setattr(http, "request", request)
    await w.set_server(**CLIENT, tenant="example.org")
    assert "HTTP 502" in (await try_server(w))["answer"]
    assert asked == [
        ("https://login.microsoftonline.com/example.org/oauth2/v2.0/token", "https://outlook.office365.com/.default")
    ]


async def test_a_paused_cluster_sends_nothing(w):
    await w.set_server()
    w.ok(c.ClusterPause("backup", "snapshot", w.now_ms, 1))
    assert (await w.api.refused("POST", f"{MAIL}/test", {"to": "bob@example.org"}))[1] == mailer.PAUSED
    with pytest.raises(Failed, match="paused"):
        await w.mailer.send("link-code", Letter("Your code", []), "bob@example.org")
    assert not w.mailbox.asked


@WITH_TLS
async def test_a_rule_uses_the_clusters_server_and_login_unless_it_names_its_own(w):
    rule = {"name": "tell", "on": ["login"], "actions": ["mail to=ops@example.org"]}
    assert "raftmft mail set" in (await w.api.do("POST", RULES, rule))["warnings"][0]
    await w.set_server(**LOGIN)
    assert not (await w.api.get(f"{RULES}/tell"))["warnings"]
    assert "1 rule (tell) can no longer send mail." in (await w.api.get("/api/v1/impact/mail-remove"))["warnings"]
    with Mailbox() as own:
        await w.api.do(
            "POST",
            RULES,
            rule
            | {"name": "own", "actions": [f"mail to=ops@example.org server={own.server} tls=no from=own@example.org"]},
        )
        w.login("ann")
        assert [(await w.attempted(number)).state for number in (1, 2)] == ["done"] * 2
    assert w.mailbox.logins == ["files"] and not own.logins
    assert w.mailbox.next_to("ops@example.org").text.startswith("ann has logged in.\n\n- ")
    assert (
        "needs server="
        in (await w.api.refused("PATCH", f"{RULES}/tell", {"actions": ["mail to=ops@example.org user=u password=p"]}))[
            1
        ]
    )


async def test_failed_and_delayed_mail_have_their_own_attention_entries(w):
    def entries(after_ms=0):
        return {one.kind: one.text for one in attention.entries(w.machine, w.vault, w.now_ms + after_ms)}

    await w.set_server()
    w.mailbox.replies = {"bob@example.org": "550 unknown", "eve@example.org": "451 later"}
    for to in w.mailbox.replies:
        await w.attempted(await w.queue(to))
    assert entries() == {
        "failed-mail": f"1 mail message could not be delivered: {w.mailbox.server} refused "
        "bob@example.org (550 unknown)"
    }
    assert entries(3_600_000)["delayed-mail"].startswith("1 mail message is delayed: ")
    assert not w.machine.backlog.of_rules()
    w.ok(c.ConfigSet(HOSTS_KEY, ""))
    assert HOSTS_KEY in entries()["mail-server"] and HOSTS_KEY in (await try_server(w))["answer"]


@WITH_TLS
async def test_an_untrusted_certificate_names_the_option_of_the_clusters_server(w):
    await w.set_server(**{**LOGIN, "ca": ""})
    with pytest.raises(Failed, match=r"check the name, or give its CA with raftmft mail set --ca-file$") as untrusted:
        await w.mailer.send("link-code", Letter("Your code", []), "bob@example.org")
    assert untrusted.value.unavailable and "ca=@FILE" not in str(untrusted.value)
