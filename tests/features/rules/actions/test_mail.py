"""Mail, to a real SMTP server."""

from __future__ import annotations

from typing import Any

import pytest
import trio
import trio.testing

from raftmft.core.names import text_of
from raftmft.core.rules.triggers import INSPECT, TRIGGERS
from raftmft.features.mail import render
from raftmft.features.rules.actions import mail, notification
from raftmft.features.rules.actions.base import PLACEHOLDERS
from raftmft.node.egress.errors import Failed
from tests.support.rules.action_world import CA_PEM, NAMES, checked, do, job, serve, server_tls
from tests.support.rules.smtp_server import Post

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Session.login_data")]


async def test_file_names_cannot_inject_headers_and_all_attempts_share_a_message_id(listen: Any) -> None:
    post = Post(listen)
    for name in (*NAMES, b"long" * 60):
        await post.send(name, subject="{{name}}", body="name: {{name}}\n")
        message = post.got[-1]
        assert message["Subject"] == text_of(name) and f"name: {text_of(name)}\n" in message.get_content()
        assert "Bcc" not in message and message["Message-ID"] == post.got[0]["Message-ID"]
    assert post.answer.startswith("SMTP 250 ")


@pytest.mark.parametrize("tls", ["starttls", "implicit"])
async def test_the_smtp_login_needs_a_trusted_certificate_and_the_correct_password(listen: Any, tls: str) -> None:
    post = Post(listen, tls)
    await post.send(ca=CA_PEM, user="u", password="sesame\n")
    with pytest.raises(Failed, match="535") as refused:
        await post.send(ca=CA_PEM, user="u", password="wrong")
    with pytest.raises(
        Failed, match=r"certificate is not trusted \([^;]*\); check the name, or give ca=@FILE$"
    ) as untrusted:
        await post.send()
    assert refused.value.login_refused and untrusted.value.unavailable and not untrusted.value.login_refused
    assert len(post.got) == 1


async def test_starttls_never_falls_back_to_plain_text(listen: Any) -> None:
    with pytest.raises(Failed, match="STARTTLS"):
        await Post(listen).send(tls="starttls")


@pytest.mark.parametrize("code", [451, 554])
@pytest.mark.parametrize("stage", ["greeting", "EHLO", "AUTH", "MAIL", "RCPT", "DATA", "."])
async def test_only_a_5xx_reply_is_final_at_every_stage(nursery: trio.Nursery, stage: str, code: int) -> None:
    script = {
        "greeting": "220 hello",
        "EHLO": "250-hello\r\n250 AUTH PLAIN LOGIN",
        "AUTH": "235 ok",
        "MAIL": "250 ok",
        "RCPT": "250 ok",
        "DATA": "354 go on",
        ".": "250 ok",
    }

    async def refuse_and_hang_up(plain: trio.SocketStream) -> None:
        stream = trio.SSLStream(plain, server_tls(), server_side=True)
        for step, reply in script.items():
            if step != "greeting":
                await stream.receive_some()
            await stream.send_all(f"{code} not here\r\n".encode() if step == stage else f"{reply}\r\n".encode())
            if step == stage:
                return

    options = {"server": f"127.0.0.1:{await serve(nursery, refuse_and_hang_up)}", "from": "a@b", "to": "c@d"}
    with pytest.raises(Failed, match=f"{code} not here") as failure:
        await do("mail", job(), **options, tls="implicit", ca=CA_PEM, user="u", password="sesame")
    assert failure.value.final == (code == 554)


async def test_retries_go_only_to_deferred_recipients_and_a_manual_retry_to_refused_ones(listen: Any) -> None:
    post = Post(listen)
    to = "250@b, 450@b, 550@b, 250@b"
    for asked in (["250@b", "450@b", "550@b"], ["450@b"]):
        failure = await post.failure(to=to)
        assert post.asked == asked and not failure.final
        assert "refused 550@b (550 as asked) and deferred 450@b (450 as asked)" in str(failure)
    post.replies["450@b"] = "250 OK"
    for asked in (["450@b"], ["550@b"]):
        failure = await post.failure(to=to)
        assert post.asked == asked and failure.final
        assert "refused 550@b (550 as asked);" in str(failure)
    post.replies["550@b"] = "250 OK"
    await post.send(to=to)
    assert post.delivered == ["250@b", "450@b", "550@b"]


@pytest.mark.parametrize(("reply", "retried"), [("451 later", ["250@b", "450@b"]), ("554 spam", ["450@b"])])
async def test_a_reply_to_data_applies_only_to_the_accepted_recipients(
    listen: Any, reply: str, retried: list[str]
) -> None:
    post = Post(listen)
    post.replies["DATA"] = reply
    for _ in range(2):
        failure = await post.failure(to="250@b, 450@b")
        assert f"250@b ({reply})" in str(failure) and not failure.final
    assert post.asked == retried


async def test_progress_has_space_for_the_longest_addresses_and_replies(listen: Any) -> None:
    post = Post(listen)
    refused = [f"{number:064}@{'d' * 253}" for number in range(mail.MAX_RECIPIENTS - 1)]
    post.replies = dict.fromkeys(refused, "550 " + '"' * 400)
    for _ in range(2):
        assert len(str(await post.failure(to=",".join([*refused, "450@b"])))) <= 500
    assert post.asked == ["450@b"]


async def test_saving_progress_is_retried_and_its_failure_reported(
    listen: Any, nursery: trio.Nursery, mock_clock: trio.testing.MockClock
) -> None:
    async def end_the_pause() -> None:
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(mail.SAVE_AGAIN_S)

    async def save(progress: str) -> None:
        nursery.start_soon(end_the_pause)
        await Post.save(post, progress)

    post = Post(listen)
    post.save = save
    post.failing_saves = mail.MAX_SAVE_ATTEMPTS + 1
    failure = await post.failure(to="250@b, 550@b")
    assert failure.final and "may send duplicates" in str(failure)
    assert "duplicates" not in str(await post.failure(to="250@b, 550@b")) and post.progress


@pytest.mark.parametrize(
    "given",
    [
        {"to": "{{user}}@b"},
        {"from": "a@b\nBcc: c@d"},
        {"server": "smtp://h"},
        {"tls": "maybe"},
        {"password": "p", "user": "u", "tls": "no"},
    ],
)
def test_an_invalid_option_is_named_when_the_rule_is_set(given: dict[str, str]) -> None:
    with pytest.raises(ValueError, match=next(iter(given))):
        checked("mail", **{"server": "h", "from": "a@b", "to": "c@d", **given})


async def test_the_default_subject_says_what_happened_and_keeps_file_names_as_text(listen: Any) -> None:
    post = Post(listen)
    for name in NAMES:
        await post.send(name)
        assert post.got[-1]["Subject"].endswith(render.plain(f" has uploaded {text_of(name)}"))
        assert "Bcc" not in post.got[-1]
    facts = dict.fromkeys(PLACEHOLDERS, "x") | {"batch": "", "detail": "e: x did not arrive"}
    headlines = {notification.headline(facts | {"event": trigger}) for trigger in set(TRIGGERS) - {INSPECT}}
    assert len(headlines) == len(TRIGGERS) - 1 and not any(one.startswith("The event") for one in headlines)
