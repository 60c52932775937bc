"""Messages with which the user of an HTTPS session manages their own API keys. Times are ISO 8601."""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.message import WorkerRequest, message


@unchanging
class ApiKey:
    """A key without its secret, as clients see it."""

    id: int
    name: str
    created: str
    expires: str | None
    last_used: str | None


@unchanging
class NewApiKey:
    """A key that was just created. `key` is the text that clients present."""

    about: ApiKey
    key: str = field(repr=False)


@message("api_keys.list")
class ListApiKeys(WorkerRequest[list[ApiKey]]):
    """Lists the user's keys, oldest first."""

    session: int


@message("api_keys.create")
class CreateApiKey(WorkerRequest[NewApiKey]):
    """Creates a key, which never expires if `expires_ms` is None."""

    session: int
    name: str
    expires_ms: int | None


@message("api_keys.revoke")
class RevokeApiKey(WorkerRequest[None]):
    """Revokes a key and ends its sessions."""

    session: int
    key: int
