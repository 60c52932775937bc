"""Counters and histograms that are updated as things happen. Values read on demand are in server/admin/metrics.py."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, disable_created_metrics

from raftmft.core.audit.kinds import FAILURE_KINDS, REASONS
from raftmft.wire.link import RESULTS

_TRANSFER_S = (0.01, 0.05, 0.25, 1, 5, 30, 120, 600, 3600)
_ROUND_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5)
_RESULTS = (
    "ok; refused when opened (missing file, missing right, quota); failed (the client received an error "
    "later); interrupted (the client disconnected)"
)

disable_created_metrics()
REGISTRY = CollectorRegistry()
COMMITS = Histogram(
    "raftmft_commit_duration_seconds",
    "Time until a change was on the disks of a quorum. Normally milliseconds; "
    "higher values indicate a slow disk or network",
    buckets=_ROUND_S,
    registry=REGISTRY,
)
READS = Histogram(
    "raftmft_read_duration_seconds",
    "Time that a read waited to confirm that this node is up to date. Normally one round trip to the leader",
    buckets=_ROUND_S,
    registry=REGISTRY,
)
LOOP_LAG = Histogram(
    "raftmft_event_loop_lag_seconds",
    "Delay of a timer in the node process, sampled four times per second. Normally "
    "about a millisecond; half a second can cause an election",
    buckets=_ROUND_S,
    registry=REGISTRY,
)
_UPLOADS = Histogram(
    "raftmft_upload_duration_seconds",
    f"Duration of uploads, by result: {_RESULTS}",
    ["result"],
    buckets=_TRANSFER_S,
    registry=REGISTRY,
)
_DOWNLOADS = Histogram(
    "raftmft_download_duration_seconds",
    f"Duration of downloads, by result: {_RESULTS}",
    ["result"],
    buckets=_TRANSFER_S,
    registry=REGISTRY,
)
_LOGINS = Counter(
    "raftmft_logins",
    "SFTP logins on this node, by result. The audit log has the reason for a refusal",
    ["result"],
    registry=REGISTRY,
)
_FAILURES = Counter(
    "raftmft_client_failures",
    "Client operations that were refused or have failed on this node, by the kind and reason of their audit records",
    ["kind", "reason"],
    registry=REGISTRY,
)
LOGIN_STAGES = {
    "rate": "login.rate_per_address",
    "handshake": "a handshake (login.max_startups)",
    "penalty": "the delay after failed logins",
    "password": "a password check",
    "directory": "an LDAP directory",
    "link": "the check of a link's password",
    "commit": "a commit",
}
"""What a login waits for at each stage of the login queue."""
_QUEUED = Gauge(
    "raftmft_queued_logins",
    f"Logins in this node's login queue, by stage: {', '.join(LOGIN_STAGES)}",
    ["stage"],
    registry=REGISTRY,
)
_TURNED_AWAY = Counter(
    "raftmft_turned_away_logins",
    "Logins that were told to try again because the login queue was full or their wait was too long, by stage",
    ["stage"],
    registry=REGISTRY,
)
_ABANDONED = Counter(
    "raftmft_abandoned_logins",
    "Logins whose clients disconnected in the login queue, by stage",
    ["stage"],
    registry=REGISTRY,
)
LOGIN_WAITS = Histogram(
    "raftmft_login_wait_seconds",
    "Duration of the waits in the login queue. Many clients give up after 15 seconds",
    buckets=(0.1, 1, 5, 10, 15, 30, 60),
    registry=REGISTRY,
)
# All series are created at the start, because Prometheus sees no increase in the first sample of a series.
LOGINS_OK = _LOGINS.labels("ok")
LOGINS_REFUSED = _LOGINS.labels("refused")
LOGINS_QUEUED = {stage: _QUEUED.labels(stage) for stage in LOGIN_STAGES}
LOGINS_TURNED_AWAY = {stage: _TURNED_AWAY.labels(stage) for stage in LOGIN_STAGES}
LOGINS_ABANDONED = {stage: _ABANDONED.labels(stage) for stage in LOGIN_STAGES}
# A label has no spaces, because scripts split a sample at its space.
FAILURES = {
    (kind, reason): _FAILURES.labels(kind, reason.replace(" ", "_")) for kind in FAILURE_KINDS for reason in REASONS
}
_TRANSFERS = {
    (histogram is _UPLOADS, result): histogram.labels(result)
    for histogram in (_UPLOADS, _DOWNLOADS)
    for result in RESULTS
}


def transferred(transfers: Iterable[Any]) -> None:
    """Records a worker's transfers (files/traffic.py). Raises KeyError, TypeError or ValueError for invalid data."""
    for is_upload, result, seconds in transfers:
        _TRANSFERS[is_upload, result].observe(min(max(0.0, seconds), 1e9))
