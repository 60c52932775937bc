"""The type of a field that contains a schedule (node/runtime/schedules.py)."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from raftmft.node.config.common.form import Form
from raftmft.node.config.common.values import SCALAR, STRINGS, from_text
from raftmft.node.runtime.schedules import MAX_SCHEDULE_CHARS, schedule_of

ScheduleText = Annotated[
    str, Field(max_length=MAX_SCHEDULE_CHARS), from_text(schedule_of, SCALAR, STRINGS), Form(emptied="none")
]
