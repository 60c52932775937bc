"""Logins to Kafka and AMQP brokers, against mocks that speak the beginning of each protocol."""

from __future__ import annotations

import pytest
import trio
from pamqp import commands, frame

from raftmft.node.egress.errors import Failed
from tests.support.rules.action_world import do, job, serve
from tests.support.rules.kafka_broker import MECHANISMS, Kafka, receive

pytestmark = pytest.mark.slow


async def error_of(kind: str, **options: str) -> str:
    with pytest.raises(Failed) as failure:
        await do(kind, job(), **options)
    assert not failure.value.final and "hunter2" not in str(failure.value)
    assert failure.value.login_refused == ("authentication of" in str(failure.value))
    return str(failure.value)


@pytest.mark.parametrize("is_old", [False, True], ids=["error 58", "closes"])
@pytest.mark.parametrize("mechanism", MECHANISMS)
async def test_kafka_reports_a_wrong_password(nursery: trio.Nursery, mechanism: str, is_old: bool) -> None:
    broker = Kafka(is_old=is_old)
    options = await broker.start(nursery) | {"user": "files", "mechanism": mechanism}
    reaction = "closed the connection during" if is_old else "rejected"
    assert await error_of("kafka", **options, password="hunter2") == (
        f"{options['server']} {reaction} the {mechanism} authentication of 'files'; check user and password"
    )
    assert "acknowledged at partition 0, offset" in str(await do("kafka", job(), **options, password="sesame\n"))
    [request] = broker.produced
    assert b'"name": "a.csv"' in request


@pytest.mark.parametrize(
    ("offered", "user", "message"),
    [
        (("SCRAM-SHA-512", "GSSAPI"), "u", "does not offer the SASL mechanism PLAIN (it offers SCRAM-SHA-512, GSSAPI)"),
        ((), "u", "does not use SASL on this port"),
        (MECHANISMS, "", "probably requires authentication"),
    ],
)
async def test_kafka_reports_a_mismatch_of_mechanisms(
    nursery: trio.Nursery, offered: tuple[str, ...], user: str, message: str
) -> None:
    options = await Kafka(offered).start(nursery)
    assert message in await error_of("kafka", **options, user=user, password=user and "hunter2")


async def test_a_broken_kafka_broker_neither_causes_nor_hides_a_password_error(nursery: trio.Nursery) -> None:
    broken = f"127.0.0.1:{await serve(nursery, lambda stream: stream.aclose())}"
    options = await Kafka().start(nursery) | {"user": "u", "password": "hunter2"}
    assert "password" not in await error_of("kafka", **options | {"server": broken})
    both = options | {"server": f"{broken},{options['server']}"}
    assert (await error_of("kafka", **both)).startswith(f"{options['server']} rejected")


@pytest.mark.parametrize(
    ("mechanisms", "explains", "message"),
    [
        ("PLAIN", True, "rejected the authentication of 'u' (ACCESS_REFUSED); check user and password"),
        ("PLAIN", False, "closed the connection during the login; check user and password"),
        ("EXTERNAL", False, "does not offer the SASL mechanism PLAIN"),
    ],
)
async def test_amqp_reports_a_refused_login(
    nursery: trio.Nursery, mechanisms: str, explains: bool, message: str
) -> None:
    async def refuse(stream: trio.SocketStream) -> None:
        await receive(stream, 8)
        await stream.send_all(frame.marshal(commands.Connection.Start(server_properties={}, mechanisms=mechanisms), 0))
        await stream.receive_some()
        if explains:
            await stream.send_all(frame.marshal(commands.Connection.Close(403, "ACCESS_REFUSED", 0, 0), 0))

    server = f"127.0.0.1:{await serve(nursery, refuse)}"
    assert message in await error_of("amqp", server=server, user="u", password="hunter2", routing_key="q", tls="no")
