"""Finds out why a Kafka broker refuses a login. Importing this module requires aiokafka.

aiokafka reports every failure of its first connection as "Unable to bootstrap" and discards the cause. After such a
failure the login is repeated on a single connection, whose errors are visible.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from aiokafka import errors
from aiokafka.conn import AIOKafkaConnection
from aiokafka.protocol.admin import SaslHandShakeRequest
from aiokafka.protocol.metadata import MetadataRequest

from raftmft.node.egress.errors import Failed
from raftmft.text.addresses import address_of
from raftmft.text.display import clipped

MAX_BROKERS = 3
MAX_LOGIN_S = 3.0


class _Connection(AIOKafkaConnection):
    """Keeps the broker's list of mechanisms, which is None until the broker has answered the SASL handshake."""

    mechanisms: list[str] | None = None

    async def send(self, request: Any, expect_response: bool = True) -> Any:
        response = await super().send(request, expect_response)
        if isinstance(request, SaslHandShakeRequest):
            self.mechanisms = response.enabled_mechanisms
        return response


async def diagnose(brokers: Sequence[str], client_options: Mapping[str, Any]) -> Failed | None:
    """Returns the error for the first broker that refuses the login, or None if the failure has another cause."""
    for broker in brokers[:MAX_BROKERS]:
        connection = _Connection(*address_of(broker), **client_options)
        try:
            with suppress(Exception):  # the caller reports its original error
                async with asyncio.timeout(MAX_LOGIN_S):
                    if failure := await _try_login(broker, connection, client_options):
                        return failure
        finally:
            connection.close()
    return None


async def _try_login(broker: str, connection: _Connection, client_options: Mapping[str, Any]) -> Failed | None:
    user = client_options["sasl_plain_username"]
    mechanism = client_options["sasl_mechanism"]
    try:
        await connection.connect()
    except errors.SaslAuthenticationFailed:
        return Failed(
            f"{broker} rejected the {mechanism} authentication of '{clipped(user, 64)}'; check user and password",
            login_refused=True,
        )
    except errors.UnsupportedSaslMechanismError:
        offered = clipped(", ".join(connection.mechanisms or ["none"]), 160)
        return Failed(
            f"{broker} does not offer the SASL mechanism {mechanism} (it offers {offered}); change mechanism=",
            unavailable=True,
        )
    except errors.IllegalSaslStateError:
        return Failed(
            f"{broker} does not use SASL on this port; check the port, or omit user and password", unavailable=True
        )
    except errors.KafkaConnectionError:
        if connection.mechanisms is None:
            raise
        # Brokers before Kafka 1.0 have no error message for a wrong password.
        return Failed(
            f"{broker} closed the connection during the {mechanism} authentication of '{clipped(user, 64)}'; "
            "check user and password",
            login_refused=True,
        )
    if not user:
        try:
            await connection.send(MetadataRequest([]))
        except errors.KafkaConnectionError:
            return Failed(
                f"{broker} closed the connection and probably requires authentication; give user and password",
                unavailable=True,
            )
    return None
