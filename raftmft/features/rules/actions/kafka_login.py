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


async def diagnose(brokers: Sequence[str], client_options: Mapping[str, Any]) -> str:
    """Returns the error message for the first broker that refuses the login, or "" if the failure has another cause."""
    for broker in brokers[:MAX_BROKERS]:
        connection = _Connection(*address_of(broker), **client_options)
        try:
            with suppress(Exception):  # the caller reports its original error
                async with asyncio.timeout(MAX_LOGIN_S):
                    if problem := await _try_login(connection, client_options):
                        return f"{broker} {problem}"
        finally:
            connection.close()
    return ""


async def _try_login(connection: _Connection, client_options: Mapping[str, Any]) -> str:
    user = client_options["sasl_plain_username"]
    mechanism = client_options["sasl_mechanism"]
    try:
        await connection.connect()
    except errors.SaslAuthenticationFailed:
        return f"rejected the {mechanism} authentication of '{clipped(user, 64)}'; check user and password"
    except errors.UnsupportedSaslMechanismError:
        offered = clipped(", ".join(connection.mechanisms or ["none"]), 160)
        return f"does not offer the SASL mechanism {mechanism} (it offers {offered}); change mechanism="
    except errors.IllegalSaslStateError:
        return "does not use SASL on this port; check the port, or omit user and password"
    except errors.KafkaConnectionError:
        if connection.mechanisms is None:
            raise
        # Brokers before Kafka 1.0 have no error message for a wrong password.
        return (
            f"closed the connection during the {mechanism} authentication of '{clipped(user, 64)}'; "
            "check user and password"
        )
    if not user:
        try:
            await connection.send(MetadataRequest([]))
        except errors.KafkaConnectionError:
            return "closed the connection and probably requires authentication; give user and password"
    return ""
