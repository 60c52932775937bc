"""The kinds, results and delivery states of transfers, as they are stored and as the API returns them."""

UPLOAD, DOWNLOAD = KINDS = ("upload", "download")
OK, FAILED, PENDING = RESULTS = ("ok", "failed", "pending")
WAITING = "waiting"
RETRYING = "retrying"
HELD = "held"
UNKNOWN = "unknown"
SUPERSEDED = "superseded"
DONE = "done"
FAILING = (FAILED, UNKNOWN)
"""The deliveries that count among the failures."""
UNDELIVERED = (*FAILING, HELD, RETRYING, WAITING)
WORST_FIRST = (*UNDELIVERED, SUPERSEDED, DONE)
NO_RULE = "none"
"""The `delivery` of an upload that no rule has matched."""
