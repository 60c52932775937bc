"""The checks of actions fail while a service is unusable, and deliver nothing."""

import os
import pwd
from types import SimpleNamespace

import pytest
import trio

from raftmft.features.rules.actions.kinds import KINDS
from raftmft.features.rules.reachability import ActionChecks
from raftmft.node.egress.errors import Failed
from tests.support.mailbox import Mailbox
from tests.support.partners.proxies import Tinyproxy
from tests.support.rules.action_world import CA, job, serve, server_tls
from tests.support.rules.webhook_receiver import receiver

pytestmark = pytest.mark.slow


async def check(kind, work, error="", **given):
    node = SimpleNamespace(state=work, vault=None, failover=None, settings=work.settings)
    await ActionChecks(node, None).check_action(kind, {**KINDS[kind].options, **given}, error)


@pytest.mark.parametrize("kind", ["webhook", "amqp", "kafka"])
async def test_a_server_is_verified_and_gets_no_request(nursery, kind):
    received = []

    async def handle(stream):
        received.append(await trio.SSLStream(stream, server_tls(), server_side=True).receive_some())

    address = f"127.0.0.1:{await serve(nursery, handle)}"
    options = {"url": f"https://{address}/", "server": address, "tls": "yes"}
    await check(kind, job(), **options, ca=CA.cert_pem.bytes().decode())
    with pytest.raises(Failed, match="not trusted"):
        await check(kind, job(), **options)
    with pytest.raises(Failed, match="loopback"):
        await check(kind, job(allowed=""), **options)
    assert not any(received)


async def test_a_mail_server_gets_no_login():
    with Mailbox() as mailbox:
        options = {"server": mailbox.server, "from": "a@example.org", "tls": "no", "user": "a", "password": "wrong"}
        await check("mail", job(), **options)
        assert not mailbox.logins
        with pytest.raises(Failed, match="loopback"):
            await check("mail", job(allowed=""), **options)


async def test_a_program_needs_its_interpreter_and_is_not_run(tmp_path):
    program = tmp_path / "import"
    work = job(commands=(str(program),), command_user=pwd.getpwuid(os.getuid()).pw_name)
    for first_line in ("#!/missing/sh", "#!/bin/sh -e"):
        with pytest.raises(Failed, match="is missing"):
            await check("command", work, run=str(program))
        program.write_text(f"{first_line}\nrm $0\n")
        program.chmod(0o755)
    await check("command", work, run=str(program))
    assert program.exists()


async def test_a_receiver_that_wants_a_token_is_not_mistaken_for_a_proxy_that_refuses(nursery, tmp_path):
    url, requests = await receiver(nursery, "401 Unauthorized\r\nContent-Length: 0")
    with Tinyproxy(tmp_path / "proxy") as proxy:
        await check("webhook", job(**proxy.settings), "it answered 401", url=url)
        assert len(requests) == 1
        proxy.password_file.write_text("stale")
        with pytest.raises(Failed, match=r"^it answered 401$"):
            await check("webhook", job(**proxy.settings), "it answered 401", url=url)
        assert len(requests) == 1
