"""Mail, to a real SMTP server."""

from __future__ import annotations

import email
import email.policy
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult

from raftmft.core.names import text_of
from raftmft.node.actions.base import Failed
from tests.actions.world import CA_PEM, NAMES, checked, do, job, server_tls

pytestmark = pytest.mark.filterwarnings("ignore:Session.login_data")


class Post:
    def __init__(self, listen: Any, tls: str = "no") -> None:
        def session() -> SMTP:
            return SMTP(self, hostname="post", tls_context=server_tls() if tls == "starttls" else None,
                        auth_require_tls=False,
                        authenticator=lambda *given: AuthResult(success=given[-1].password == b"sesame", handled=False))

        self.got: list[Any] = []
        context = server_tls() if tls == "implicit" else None
        self.options = {"server": listen(lambda loop: loop.create_server(session, "127.0.0.1", 0, ssl=context)),
                        "from": "files@example.org", "to": "250@example.org", "tls": tls}

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        envelope.rcpt_tos.append(address)
        return f"{address[:3]} as asked"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        self.got.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return "250 OK"

    async def send(self, name: bytes = b"a.csv", **given: str) -> None:
        await do("mail", job(name), **self.options | given)


async def test_a_name_stays_text_and_each_attempt_is_the_same_message(listen: Any) -> None:
    post = Post(listen)
    for name in (*NAMES, b"long" * 60):
        await post.send(name, subject="{{name}}")
        message = post.got[-1]
        assert message["Subject"] == text_of(name) and f"name: {text_of(name)}\n" in message.get_content()
        assert "Bcc" not in message and message["Message-ID"] == post.got[0]["Message-ID"]


@pytest.mark.parametrize("tls", ["starttls", "implicit"])
async def test_it_logs_in_where_it_trusts_the_certificate(listen: Any, tls: str) -> None:
    post = Post(listen, tls)
    await post.send(ca=CA_PEM, user="u", password="sesame\n")
    with pytest.raises(Failed, match="535"):
        await post.send(ca=CA_PEM, user="u", password="wrong")
    with pytest.raises(Failed, match="certificate is not trusted"):
        await post.send()
    assert len(post.got) == 1


async def test_it_never_falls_back_to_plain_text(listen: Any) -> None:
    with pytest.raises(Failed, match="STARTTLS"):
        await Post(listen).send(tls="starttls")


@pytest.mark.parametrize("to", ["550@b", "450@b", "250@b, 550@b"])
async def test_a_refused_recipient_is_told(listen: Any, to: str) -> None:
    with pytest.raises(Failed, match=f"refused {to[-5:]}") as failure:
        await Post(listen).send(to=to)
    assert failure.value.final == ("550" in to)


@pytest.mark.parametrize("given", [{"to": "{{user}}@b"}, {"from": "a@b\nBcc: c@d"}, {"server": "smtp://h"},
                                   {"tls": "maybe"}, {"password": "p", "user": "u", "tls": "no"}])
def test_what_is_wrong_is_named_when_the_rule_is_set(given: dict[str, str]) -> None:
    with pytest.raises(ValueError, match=next(iter(given))):
        checked("mail", **{"server": "h", "from": "a@b", "to": "c@d", **given})
