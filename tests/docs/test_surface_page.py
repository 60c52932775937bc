"""The keys and kinds of audit records in docs/surface.md match the code."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from raftmft.core.audit.kinds import KINDS
from raftmft.core.audit.log import FIELDS

PAGE = (Path(__file__).parents[2] / "docs" / "surface.md").read_text()


def section(title: str) -> str:
    return PAGE.split(f"\n### {title}\n")[1].split("\n#")[0]


def example(title: str) -> Any:
    """Returns the value of the only JSON block in a section."""
    (block,) = re.findall(r"```json\n(.*?)```", section(title), re.DOTALL)
    return json.loads(block)


def test_audit_records_have_the_documented_keys() -> None:
    assert list(example("Audit records")) == [*FIELDS, "hash", "protocol"]


def test_every_audit_kind_is_documented() -> None:
    kinds = section("Audit records").split("The kinds are ")[1].split(".")[0]
    assert re.findall(r"`(\w+)`", kinds) == list(KINDS)
