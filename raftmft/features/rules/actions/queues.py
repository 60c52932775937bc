"""The actions `amqp` and `kafka`: publish one message and wait for the broker's acknowledgment.

They require the package extra `queues`.
"""

from __future__ import annotations

import asyncio
import importlib.util
import re
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.features.rules.actions import bodies
from raftmft.features.rules.actions.base import (
    TEST_EVENT,
    ActionJob,
    ActionKind,
    Facts,
    Invalid,
    Options,
    about,
    check_template,
    fill,
    is_yes,
)
from raftmft.features.rules.actions.forms import CA, CHOICE, FLAG, Form, Input
from raftmft.node.egress import allowed_addresses, asyncio_bridge
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.text.addresses import address_of, address_text
from raftmft.text.display import clipped

MAX_ROUTING_KEY_BYTES = 255
MAX_REQUEST_MS = 10_000
"""Shorter than the action's timeout, so that the event gets the Kafka client's more specific error."""
_MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
_COMMON = {"server": None, "tls": "yes", "ca": "", **bodies.OPTIONS}


def _check(options: Options) -> None:
    with about("ca"):
        allowed_addresses.check_ca(options["ca"], is_yes(options, "tls"))
    bodies.check(options)
    if bool(options["user"]) != bool(options["password"]):
        raise Invalid("give user and password together", "user")


def _test_headers(job: ActionJob) -> dict[str, str]:
    return {"raftmft-test": "true"} if job.facts["event"] == TEST_EVENT else {}


def _login(options: Options) -> tuple[str, ...]:
    return tuple(options.get(name, "") for name in ("server", "tls", "ca", "user", "password", "vhost", "mechanism"))


def _routing_key(options: Options, facts: Facts) -> str:
    """Returns the routing key. Dots in a fact are escaped, so that the fact remains one word of a topic."""
    key = fill(options["routing_key"], facts, lambda text: quote(text).replace(".", "%2E"))
    if len(key.encode()) > MAX_ROUTING_KEY_BYTES:
        raise Failed(f"routing_key expands to more than {MAX_ROUTING_KEY_BYTES} bytes; shorten it", final=True)
    return key


def _amqp_server(options: Options) -> str:
    return address_text(*allowed_addresses.server_of(options["server"], 5671 if is_yes(options, "tls") else 5672))


def _check_amqp(options: Options) -> None:
    _check(options)
    with about("server"):
        _amqp_server(options)
    check_template(options["routing_key"])
    if not re.fullmatch(r"[\w.:@#,/ -]{0,127}", options["exchange"], re.ASCII):
        raise Invalid("exchange must be a name like amq.topic, without placeholders", "exchange")
    if not options["exchange"] and not options["routing_key"]:
        raise Invalid("give exchange=, or the name of a queue as routing_key=", "exchange")


def _describe_amqp(options: Options, facts: Facts) -> str:
    return (
        f"publish to exchange '{options['exchange']}' at {_amqp_server(options)} as "
        f"'{_routing_key(options, facts)}': {bodies.body(options, facts).decode()}"
    )


async def _amqp_login(connection: Any, server: str, user: str) -> None:
    import aiormq

    try:
        await connection.connect()
    except aiormq.ProbableAuthenticationError:
        raise Failed(
            f"{server} rejected the authentication of '{clipped(user, 64)}' (ACCESS_REFUSED); check user and password",
            login_refused=True,
        ) from None
    except aiormq.AuthenticationError:
        raise Failed(
            f"{server} does not offer the SASL mechanism PLAIN; enable it on the broker", unavailable=True
        ) from None
    except aiormq.AMQPConnectionError as error:
        if not isinstance(error.__cause__, asyncio.IncompleteReadError | ConnectionResetError):
            raise
        # AMQP 0-9-1 prescribes this reaction to a wrong password; the error message is RabbitMQ's extension.
        raise Failed(
            f"{server} closed the connection during the login; check user and password, then port and tls",
            unavailable=True,
        ) from None


async def _amqp(options: Options, job: ActionJob) -> str:
    server = _amqp_server(options)
    has_tls = is_yes(options, "tls")
    key = _routing_key(options, job.facts)
    user, password, vhost = (quote(options[name].rstrip("\r\n"), safe="") for name in ("user", "password", "vhost"))

    async def publish(session: asyncio_bridge.BridgeSession) -> None:
        import aiormq

        try:
            if channel := session.client:
                await asyncio_bridge.first_answer(channel.basic_qos())  # changes nothing
                trio.from_thread.run_sync(job.connected)
            else:
                context = allowed_addresses.tls_context(options["ca"]) if has_tls else None
                connection = aiormq.Connection(
                    f"{'amqps' if has_tls else 'amqp'}://{user}:{password}@{server}/{vhost}", context=context
                )
                session.goodbye = connection.close
                await _amqp_login(connection, server, options["user"])
                trio.from_thread.run_sync(job.connected)
                channel = session.client = await connection.channel(publisher_confirms=True, on_return_raises=True)
            await channel.basic_publish(
                bodies.body(options, job.facts),
                exchange=options["exchange"],
                routing_key=key,
                mandatory=True,
                properties=aiormq.spec.Basic.Properties(
                    content_type=options["type"],
                    delivery_mode=2,
                    message_id=job.key,
                    headers={**_test_headers(job)} or None,
                ),
            )
        except aiormq.InvalidFrameError:
            raise Failed(
                f"{server} did not open the vhost '{options['vhost']}'; check port, tls, vhost and the "
                "user's permissions"
            ) from None
        except aiormq.PublishError:
            raise Failed(f"{server} has no queue for '{key}'; declare or bind one") from None
        except aiormq.DeliveryError:
            raise Failed(f"{server} rejected the message; check whether the queue is full") from None

    await asyncio_bridge.run(job.machine, job.settings, "aiormq", server, publish, _login(options))
    return "the broker confirmed the message"


def _amqp_destination(options: Options, facts: Facts) -> str:
    where = f"exchange {options['exchange']}" if options["exchange"] else f"queue {_routing_key(options, facts)}"
    return f"to {where} at {_amqp_server(options)}"


def _brokers(options: Options) -> list[str]:
    return [address_text(*allowed_addresses.server_of(part, 9092)) for part in options["server"].split(",")]


def _check_kafka(options: Options) -> None:
    _check(options)
    with about("server"):
        _brokers(options)
    check_template(options["key"])
    if not re.fullmatch(r"[\w.-]{1,249}", options["topic"], re.ASCII):
        raise Invalid(
            "topic may contain only letters, digits, dots, dashes and underscores, and no placeholders", "topic"
        )
    if options["mechanism"].upper() not in _MECHANISMS:
        raise Invalid(f"mechanism must be one of {', '.join(_MECHANISMS)}", "mechanism")


def _describe_kafka(options: Options, facts: Facts) -> str:
    return f"publish to topic {options['topic']} at {options['server']}: {bodies.body(options, facts).decode()}"


async def reach(kind: str, options: Options, machine: Machine, settings: Settings) -> None:
    """Raises Failed unless this member has the library, and can connect to a broker. It does not log in."""
    library, servers = ("aiormq", [_amqp_server(options)]) if kind == "amqp" else ("aiokafka", _brokers(options))
    if importlib.util.find_spec(library) is None:
        raise asyncio_bridge.not_installed(library, settings)

    async def connect(server: str) -> None:
        host, port = address_of(server)
        async with await allowed_addresses.connect(machine, settings, host, port) as stream:
            if is_yes(options, "tls"):
                context = await trio.to_thread.run_sync(allowed_addresses.tls_context, options["ca"])
                try:
                    await trio.SSLStream(stream, context, server_hostname=host).do_handshake()
                except trio.BrokenResourceError as error:
                    raise allowed_addresses.failure_of(server, error, unavailable=False) from None

    for server in servers[:-1]:
        with suppress(Failed):
            return await connect(server)
    await connect(servers[-1])


async def _kafka(options: Options, job: ActionJob) -> str:
    has_tls = is_yes(options, "tls")
    answer = ""

    async def connect(session: asyncio_bridge.BridgeSession) -> None:
        import aiokafka

        from raftmft.features.rules.actions import kafka_login

        client_options = {
            "client_id": "raftmft",
            "request_timeout_ms": MAX_REQUEST_MS,
            "security_protocol": ("SASL_" if options["user"] else "") + ("SSL" if has_tls else "PLAINTEXT"),
            "ssl_context": allowed_addresses.tls_context(options["ca"]) if has_tls else None,
            "sasl_mechanism": options["mechanism"].upper(),
            "sasl_plain_username": options["user"],
            "sasl_plain_password": options["password"].rstrip("\r\n"),
        }
        producer = aiokafka.AIOKafkaProducer(bootstrap_servers=_brokers(options), acks="all", **client_options)
        session.client = producer
        session.goodbye = producer.stop
        try:
            await producer.start()
        except aiokafka.errors.KafkaConnectionError:
            if failure := await kafka_login.diagnose(_brokers(options), client_options):
                raise failure from None
            raise

    async def publish(session: asyncio_bridge.BridgeSession) -> None:
        nonlocal answer
        import aiokafka

        if not session.client:
            await connect(session)
        trio.from_thread.run_sync(job.connected)
        try:
            stored = await session.client.send_and_wait(
                options["topic"],
                bodies.body(options, job.facts),
                key=fill(options["key"], job.facts, str).encode() or None,
                headers=[
                    ("idempotency-key", job.key.encode()),
                    ("content-type", options["type"].encode()),
                    *((name, value.encode()) for name, value in _test_headers(job).items()),
                ],
            )
            answer = f"acknowledged at partition {stored.partition}, offset {stored.offset}"
        except aiokafka.errors.MessageSizeTooLargeError:
            raise Failed("the message is too large for the broker; shorten template=", bad_input=True) from None

    await asyncio_bridge.run(job.machine, job.settings, "aiokafka", options["server"], publish, _login(options))
    return answer


_TLS = Input("Use TLS", "Encrypts the connection and verifies the broker's certificate.", FLAG)
_PASSWORD = Input("Password", "The password of that user.")
_TEST = 'Publishes one message, with the event "test" and the header raftmft-test: true. Consumers will receive it.'
_AMQP_FORM = Form(
    "Publish to AMQP",
    "Publishes a message to an AMQP 0-9-1 broker, such as RabbitMQ.",
    {
        "server": Input("Broker", "HOST or HOST:PORT.", example="mq.example.com"),
        "tls": _TLS,
        "user": Input("User", "The account on the broker."),
        "password": _PASSWORD,
        "exchange": Input("Exchange", "If empty, the routing key is the name of a queue.", example="amq.topic"),
        "routing_key": Input(
            "Routing key", "The message must reach at least one queue.", example="orders", has_placeholders=True
        ),
        "vhost": Input("Virtual host", "The virtual host on the broker.", is_advanced=True),
        **bodies.INPUTS,
        "ca": CA,
    },
    _TEST,
)
_KAFKA_FORM = Form(
    "Publish to Kafka",
    "Publishes a message to a Kafka topic.",
    {
        "server": Input("Brokers", "One or more of HOST or HOST:PORT, separated by commas.", example="k1.example.com"),
        "tls": _TLS,
        "topic": Input("Topic", "The name of the topic.", example="orders"),
        "key": Input("Message key", "Messages with the same key go to the same partition.", has_placeholders=True),
        "user": Input("User", "Only if the brokers require a SASL login."),
        "password": _PASSWORD,
        "mechanism": Input(
            "SASL mechanism",
            "Applies only with a user.",
            CHOICE,
            {name: name for name in _MECHANISMS},
            is_advanced=True,
        ),
        **bodies.INPUTS,
        "ca": CA,
    },
    _TEST,
)
KINDS = {
    "amqp": ActionKind(
        {**_COMMON, "user": None, "password": None, "vhost": "/", "exchange": "", "routing_key": ""},
        _check_amqp,
        _describe_amqp,
        _amqp,
        secrets=("password",),
        destination=_amqp_destination,
        form=_AMQP_FORM,
    ),
    "kafka": ActionKind(
        {**_COMMON, "topic": None, "key": "{{path}}", "user": "", "password": "", "mechanism": "PLAIN"},
        _check_kafka,
        _describe_kafka,
        _kafka,
        secrets=("password",),
        form=_KAFKA_FORM,
        destination=lambda options, _: f"to topic {options['topic']} at {options['server']}",
    ),
}
