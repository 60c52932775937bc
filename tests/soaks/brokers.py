"""The actions amqp and kafka against brokers on loopback: python -m tests.soaks.brokers. Not part of CI.

RabbitMQ is Debian's, unpacked into a temporary directory. Kafka is librdkafka's mock cluster of three brokers, which
needs pip install confluent-kafka.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import aiormq
import confluent_kafka
import pytest
import trio

from raftmft.cli.server.dev import free_ports
from raftmft.core.names import text_of
from raftmft.node.egress.asyncio_bridge import idle_loops
from raftmft.node.egress.errors import Failed
from tests.support.cluster.harness import wait_for
from tests.support.rules.action_world import CA, CA_PEM, NAMES, do, job

PASSWORD = "se/sa:me@%41"
UNPACK = r"""
apt-cache depends --recurse --important rabbitmq-server | grep -E '^(erlang|rabbitmq)-' | xargs apt-get download -qq
for package in *.deb; do dpkg -x "$package" .; done
sed -i "s#=/usr/lib/erlang#=$PWD/usr/lib/erlang#" usr/lib/erlang/bin/erl
"""


def publish_all(kind: str, options: dict[str, str]) -> None:
    async def publish() -> None:
        for name in NAMES:
            start = time.monotonic()
            await do(kind, job(name), **options)
            times.append(time.monotonic() - start)
        assert [loop.uses for loop in idle_loops().loops] == [len(NAMES)]

    times: list[float] = []
    trio.run(publish)
    print(f"{kind}, tls={options['tls']}: acknowledged after a median of {statistics.median(times) * 1000:.0f} ms")


def fails(kind: str, options: dict[str, str], told: str, allowed: str = "127.0.0.1") -> None:
    with pytest.raises(Failed, match=told) as failure:
        trio.run(partial(do, kind, job(allowed=allowed), **options))
    assert "sa:me" not in str(failure.value)
    print(f"  {failure.value}")


@contextmanager
def rabbitmq(root: Path) -> Iterator[tuple[int, int]]:
    subprocess.run(["sh", "-ec", UNPACK], cwd=root, check=True)
    plain, tls, mapper, peers = free_ports(4)
    CA.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(root / "tls.pem")
    (root / "rabbit.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{plain}\nlisteners.ssl.1 = 127.0.0.1:{tls}\ndefault_pass = {PASSWORD}\n"
        f"ssl_options.certfile = {root}/tls.pem\nssl_options.keyfile = {root}/tls.pem\n"
    )
    own = {
        "NODENAME": "trial@localhost",
        "CONFIG_FILE": root / "rabbit.conf",
        "MNESIA_BASE": root / "data",
        "LOG_BASE": root,
        "ENABLED_PLUGINS_FILE": root / "plugins",
        "DIST_PORT": peers,
        "SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
    }
    env = {
        "PATH": f"{root}/usr/lib/erlang/bin:/usr/bin:/bin",
        "HOME": str(root),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        **{f"RABBITMQ_{name}": str(value) for name, value in own.items()},
    }
    with ExitStack() as stack:
        log = stack.enter_context((root / "out").open("w"))
        for program in ("erlang/erts-*/bin/epmd", "rabbitmq/lib/*/sbin/rabbitmq-server"):
            process = stack.enter_context(
                subprocess.Popen(
                    [next(root.glob(f"usr/lib/{program}"))], env=env, cwd=root, stdout=log, start_new_session=True
                )
            )
            stack.callback(os.killpg, process.pid, signal.SIGKILL)
        wait_for("RabbitMQ", lambda: "completed with" in (root / "out").read_text(), 60)
        yield plain, tls


async def take_all(port: int) -> list[str]:
    async with aiormq.Connection(f"amqp://guest:se%2Fsa%3Ame%40%2541@127.0.0.1:{port}/") as connection:
        channel = await connection.channel()
        await channel.queue_declare("full", arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
        count = (await channel.queue_declare("files", durable=True)).message_count or 0
        await channel.queue_bind("files", "amq.topic", "upload.*")
        got = [await channel.basic_get("files", no_ack=True) for _ in range(count)]
    assert all((one.header.properties.message_id, one.header.properties.delivery_mode) == ("k-7", 2) for one in got)
    return [json.loads(one.body)["name"] for one in got]


def try_amqp(plain: int, tls: int) -> None:
    options = {
        "server": f"127.0.0.1:{plain}",
        "user": "guest",
        "password": PASSWORD,
        "tls": "no",
        "routing_key": "files",
    }
    secure = options | {"server": f"127.0.0.1:{tls}", "tls": "yes"}
    asyncio.run(take_all(plain))
    publish_all("amqp", options)
    publish_all("amqp", secure | {"ca": CA_PEM, "exchange": "amq.topic", "routing_key": "{{event}}.{{name}}"})
    assert asyncio.run(take_all(plain)) == 2 * list(map(text_of, NAMES))
    fails("amqp", secure, "not trusted")
    fails("amqp", options | {"routing_key": "none"}, "no queue")
    fails("amqp", options | {"routing_key": "full"}, "rejected the message")
    fails("amqp", options | {"exchange": "none"}, "no exchange")
    fails("amqp", options | {"password": PASSWORD + "x"}, "ACCESS_REFUSED.*check user and password")
    fails("amqp", options | {"vhost": "none"}, "vhost")


def try_kafka() -> None:
    mock = confluent_kafka.Producer({"test.mock.num.brokers": 3, "log_level": 0})
    cluster = mock.list_topics("files", timeout=10)
    servers = {number: f"{broker.host}:{broker.port}" for number, broker in cluster.brokers.items()}
    options = {"server": servers[1], "topic": "files", "tls": "no", "key": "{{user}}"}
    publish_all("kafka", options)
    consumer = confluent_kafka.Consumer({"bootstrap.servers": servers[1], "group.id": "trial"})
    partitions = cluster.topics["files"].partitions
    consumer.assign([confluent_kafka.TopicPartition("files", number, 0) for number in partitions])
    got = consumer.consume(len(NAMES), 20)
    consumer.close()
    assert [json.loads(one.value())["name"] for one in got] == list(map(text_of, NAMES))
    assert all(one.key() == b"acme" and ("idempotency-key", b"k-7") in one.headers() for one in got)
    follower = next(server for number, server in servers.items() if number != partitions[got[0].partition()].leader)
    fails("kafka", options | {"server": follower}, "rules.allowed_hosts", allowed=follower)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, rabbitmq(Path(folder)) as ports:
        try_amqp(*ports)
    try_kafka()
    print("both work")
