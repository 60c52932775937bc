"""The kinds, results and delivery states of transfers, as they are stored and as the API returns them."""

UPLOAD, DOWNLOAD = KINDS = ("upload", "download")
OK, FAILED, PENDING = RESULTS = ("ok", "failed", "pending")
RETRYING = "retrying"
DONE = "done"
SUPERSEDED = "superseded"
