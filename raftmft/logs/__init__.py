"""Log formatting and rate limiting, for the node and its workers."""
