"""What is in the log and in tokens: commands, outcomes, configurations, claims about digests, join tokens."""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.core.commands import CommandId, Envelope
from raftmft.core.machine.divergence import DigestClaim
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import ConfigError
from raftmft.raft import configuration
from raftmft.raft.configuration import Configuration
from raftmft.wire import commands, digests, gateway, gateway_token, imports, leases, token
from raftmft.wire.frames import FrameError
from raftmft.wire.token import JoinToken
from tests.fuzz.target import Target, chosen, comes_back, for_choice, refused
from tests.support.core.sample_commands import FULL

TOKEN = JoinToken("c0ffee", "ab" * 32, bytes(range(32)), 1_700_000_000_000, ("10.0.0.1:7400", "[::1]:7400"))


def run_commands(data: bytes) -> None:
    """FrameError, and nothing else, for what no encoder made."""
    choice, body = chosen(data, 4)
    if choice == 0:
        envelope = refused(lambda: commands.decode_envelope(body), FrameError)
        if envelope is not None:
            hash(envelope)  # a list in place of a tuple would show here
            comes_back(envelope, commands.encode_envelope, commands.decode_envelope)
    elif choice == 1:
        outcome = refused(lambda: commands.decode_outcome(body), FrameError)
        if outcome is not None:
            comes_back(outcome, commands.encode_outcome, commands.decode_outcome)
    elif choice == 2:
        found = refused(lambda: configuration.decode(configuration.KIND + body), FrameError)
        if found is not None:
            comes_back(found, Configuration.encode, configuration.decode)
    else:
        claims = refused(lambda: digests.decode_claims(body), FrameError)
        if claims:
            comes_back(claims, digests.encode_claims, digests.decode_claims)


def command_seeds() -> Sequence[bytes]:
    """Every command, with and without an id, and one of each other kind."""
    identity = CommandId("m", 1, 2)
    return [
        *(for_choice(0, commands.encode_envelope(Envelope(command, identity, 3))) for command in FULL.values()),
        for_choice(0, commands.encode_envelope(Envelope(next(iter(FULL.values()))))),
        for_choice(1, commands.encode_outcome(Outcome(7, {"a": [b"x", None, {"b": True}]}, None))),
        for_choice(1, commands.encode_outcome(Outcome(7, {}, Rejection(Code.QUOTA, "full")))),
        for_choice(2, Configuration(("a", "b"), ("c",)).encode()[1:]),
        for_choice(
            3, digests.encode_claims([DigestClaim(10_000, b"c" * 32, b"r" * 32), DigestClaim(20_000, b"c" * 32, b"")])
        ),
    ]


def run_token(data: bytes) -> None:
    """ConfigError of one line for what is no token, be its checksum right (first byte odd) or not."""
    choice, body = chosen(data, 2)
    text = (
        token.PREFIX + token.base64.urlsafe_b64encode(body + token._checksum(body)).decode().rstrip("=")
        if choice
        else body.decode("latin-1")
    )
    found = refused(lambda: token.decode_token(text), ConfigError)
    if found is not None:
        comes_back(found, token.encode_token, token.decode_token)


def token_seeds() -> Sequence[bytes]:
    """One token, as text and as the body within."""
    text = token.encode_token(TOKEN)
    coded = text.removeprefix(token.PREFIX)
    body = token.base64.urlsafe_b64decode(coded + "=" * (-len(coded) % 4))[: -token.CHECKSUM_BYTES]
    return [for_choice(0, text.encode()), for_choice(1, body)]


def run_gateway_token(data: bytes) -> None:
    """Like `run_token`."""
    choice, body = chosen(data, 2)
    coded = token.base64.urlsafe_b64encode(body + gateway_token._checksum(body)).decode().rstrip("=")
    text = gateway_token.PREFIX + coded if choice else body.decode("latin-1")
    if (found := refused(lambda: gateway_token.decode(text), ConfigError)) is not None:
        comes_back(found, gateway_token.encode, gateway_token.decode)


def gateway_token_seeds() -> Sequence[bytes]:
    """One token, as text and as the body within."""
    fields = ["dmz1", bytes(32), b"certificate"]
    return [
        for_choice(0, gateway_token.encode(gateway_token.GatewayToken(*fields)).encode()),
        for_choice(1, token.msgpack.packb(fields)),
    ]


def run_imports(data: bytes) -> None:
    """FrameError for what is no batch of an import."""
    if (found := refused(lambda: imports.decode(data), FrameError)) is not None:
        comes_back(found, imports.encode, imports.decode)


def import_seeds() -> Sequence[bytes]:
    """A directory and a file."""
    return [
        imports.encode(
            [imports.SentEntry(b"a", 0, 0o755, 1, 2, "s"), imports.SentEntry(b"a/b", 1, 0o644, 1, 2, "s", content=b"x")]
        )
    ]


def run_leases(data: bytes) -> None:
    """FrameError for what is no note of bandwidth."""
    note = refused(lambda: leases.decode(data), FrameError)
    if note is not None:
        comes_back(note._replace(asked_s=0.0), leases.encode, leases.decode)  # NaN equals nothing


def lease_seeds() -> Sequence[bytes]:
    """One note."""
    amounts = [leases.Amount(1, "anna", leases.DOWN, 70_000)]
    return [leases.encode(leases.Note("w", 1.5, amounts, amounts))]


def run_gateway_link(data: bytes) -> None:
    """FrameError, and nothing else, for what no encoder made."""
    for message in refused(lambda: gateway.MessageReader().feed(data), FrameError) or ():
        comes_back(message, gateway.encode, lambda frame: gateway.MessageReader().feed(frame)[0])


def gateway_link_seeds() -> Sequence[bytes]:
    """One message of each kind."""
    return [
        gateway.encode(message)
        for message in (
            gateway.Hello(b"s"),
            gateway.Report("1", ("a",), 1, 2, {"sftp": 22}),
            gateway.Welcome("c", "m", "a"),
            gateway.Open(bytes(16), "ftps", "192.0.2.1", 1, 2, bytes(16), worker=1),
            gateway.Rules(1, 2, ("10.0.0.0/8",)),
            gateway.Offer({"sftp": 0}),
            gateway.Decline(b"t"),
            gateway.Goodbye("why"),
            gateway.Lost(("a:1",)),
        )
    ]


TARGETS = [
    Target("gateway-link", "messages between a gateway and a member", run_gateway_link, gateway_link_seeds),
    Target("imports", "batches of raftmft file import", run_imports, import_seeds),
    Target("leases", "wants and leases of bandwidth", run_leases, lease_seeds),
    Target("commands", "commands, outcomes, configurations and digests", run_commands, command_seeds),
    Target("token", "join tokens, with a right checksum and without", run_token, token_seeds),
    Target("gateway-token", "tokens of gateways, likewise", run_gateway_token, gateway_token_seeds),
]
