"""The limits that protect the HTTPS port. docs/reference/network.md lists them."""

from dataclasses import dataclass

MAX_CONNECTIONS = 2048
"""For each worker, and at most half of its file descriptors. One more closes an idle or anonymous one."""
MAX_TARGET_BYTES = 16 << 10
"""The path and the query, percent-encoded."""
MAX_HEAD_BYTES = 32 << 10
MAX_HEADERS = 100
MAX_QUERY_FIELDS = 1000
MAX_CONTENT_LENGTH = 1 << 53
"""Far above the largest file. It keeps sizes within the integers of messages and of the state."""
MAX_JSON_BYTES = 64 << 10
MAX_CHUNK_HEAD_BYTES = 4 << 10
"""The size line of a chunk in a chunked body, or the trailers."""

HEAD_LIMIT_S = 10.0
"""For the TLS handshake with the first request's head, for each later head, and for a body that is read as a whole."""
UNFRAMED_WAIT_S = 0.5
"""How long an upload without a length is watched for content, before it is taken for an empty file."""
IDLE_LIMIT_S = 65.0
"""Between requests. Load balancers commonly reuse a connection for 60 seconds, and must be the first to close it."""
STALL_LIMIT_S = 60.0
LEAST_BYTES_PER_S = 256
"""A transfer is cut once it has fallen STALL_LIMIT_S behind this rate."""
LINGER_S = 5.0
"""How long input is discarded after the last reply, so that a client that is still sending can read it."""
MAX_SKIPPED_BYTES = 64 << 10
"""After an unread body up to this size, the connection can be used again."""

# The limits for the body of a refused request. Many clients read the response only after they have sent all of it.
MAX_DISCARDED_BYTES = 2 << 30
DISCARD_LIMIT_S = 3600.0

FIRST_CHUNK_WAIT_S = 1.0
"""How long a Basic challenge waits to see whether a chunked body is empty."""
LEAST_CHUNK_COST_BYTES = 1 << 10
"""A smaller chunk counts as this much toward MAX_DISCARDED_BYTES, because parsing it takes as long."""

# How long a download waits for evidence that it was delivered (replies.py).
LEAST_QUIET_S = 0.2
MOST_QUIET_S = 10.0
PROXIED_QUIET_S = 300.0


@dataclass(slots=True)
class HttpTimings:
    """The time limits of one server's connections. Each is described at the constant that is its default."""

    head_limit_s: float = HEAD_LIMIT_S
    stall_limit_s: float = STALL_LIMIT_S
    linger_s: float = LINGER_S
    discard_limit_s: float = DISCARD_LIMIT_S
    first_chunk_wait_s: float = FIRST_CHUNK_WAIT_S
    least_quiet_s: float = LEAST_QUIET_S
    most_quiet_s: float = MOST_QUIET_S
    proxied_quiet_s: float = PROXIED_QUIET_S
