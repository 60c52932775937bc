"""Consecutive messages share a session with a mail server or a broker, unless that could be wrong."""

import math
from collections import Counter

import pytest

from raftmft.node.egress.asyncio_bridge import idle_loops
from raftmft.node.egress.errors import Failed
from tests.support.cluster.lines import ServerLine
from tests.support.mailbox import SENDER, Mailbox
from tests.support.rules.action_world import do, job
from tests.support.rules.kafka_broker import Kafka

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
async def no_expiry():
    idle_loops().idle_s = math.inf


async def send(server, **more):
    await do("mail", job(**more), server=server, to="a@example.org", tls="no", **{"from": SENDER})


async def test_a_mail_session_is_replaced_when_it_is_closed_or_silent_and_is_checked_again():
    with Mailbox() as box, ServerLine(int(box.server.partition(":")[2])) as line:
        for count, interrupt in enumerate((list, line.close_connections, line.drop_connections), 1):
            interrupt()
            for _ in range(2):
                await send(f"127.0.0.1:{line.port}")
            assert (line.accepted, len(box.received)) == (count, 2 * count)
        with pytest.raises(Failed, match="loopback"):
            await send(f"127.0.0.1:{line.port}", allowed="")


@pytest.mark.parametrize("code", [421, 554])
@pytest.mark.parametrize("verb", ["MAIL", "RCPT", "DATA"])
async def test_a_server_that_limits_the_messages_of_a_session_gets_each_once(verb, code):
    async def limited(server, session, *rest):
        counts[session] += 1
        return f"{code} Too many messages" if counts[session] > 2 else await handle(server, session, *rest)

    with Mailbox() as box:
        counts = Counter()
        handle = getattr(box, f"handle_{verb}")
        setattr(box, f"handle_{verb}", limited)
        for _ in range(5):
            await send(box.server)
        assert (len(box.received), len(counts)) == (5, 3)


async def test_a_kafka_session_is_shared_only_with_the_same_password(nursery):
    options = await (broker := Kafka()).start(nursery) | {"user": "files"}
    for _ in range(3):
        await do("kafka", job(), **options, password="sesame")
    with pytest.raises(Failed, match="rejected"):
        await do("kafka", job(), **options, password="wrong")
    assert [loop.uses for loop in idle_loops().loops] == [len(broker.produced)] == [3]
