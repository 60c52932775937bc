"""Decides how long a file stays restorable if a rule deletes or replaces it after a download.

No server can be sure that a client has stored what it has received. From feature level 13, such a file therefore goes
to the trash, with or without a policy. The rule's field `restorable` has the period, and is stored only if it differs
from the default, so that the default also applies to rules from earlier levels.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from raftmft.core.retention.enforcement.minimum_periods import MinimumPeriod, Reason

DEFAULT_PERIOD = "7d"
NO_PERIOD = "off"
AFTER_DOWNLOAD = "after_download"
"""A fact of every event that a download has caused indirectly, through the actions of other rules."""
_PERIOD = re.compile("([0-9]{1,9})([smhd])")
_UNIT_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def period_ms(spec: Mapping[str, Any]) -> int:
    """Returns the period of a stored rule, or 0 if it has opted out. A malformed value counts as the default."""
    text = str(spec.get("restorable"))
    if text == NO_PERIOD:
        return 0
    match = _PERIOD.fullmatch(text) or _PERIOD.fullmatch(DEFAULT_PERIOD)
    assert match is not None
    return int(match[1]) * _UNIT_MS[match[2]]


def if_superseded(spec: Mapping[str, Any]) -> MinimumPeriod:
    """Returns the minimum period of content that a rule has not delivered. The rule can only extend it."""
    return MinimumPeriod(max(period_ms(spec), period_ms({})), Reason.SUPERSEDED)
