"""The state machine's messages are reworded for display, without changing their variable parts."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import raftmft
from raftmft.core.names import NAME_RULE
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused, describe
from raftmft.node.api.operations import error
from raftmft.text.wording import REWORDED, reworded

pytestmark = pytest.mark.slow

ROOT = Path(raftmft.__file__).parent


def templates(path: Path) -> list[str]:
    """Returns the strings of a module, with `{}` for each variable part."""
    found = []
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.JoinedStr):
            found.append("".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            found.append(node.value)
    return found


def test_every_entry_matches_a_message_of_the_state_machine() -> None:
    """An entry that fails here means that a released message was edited, which makes members diverge."""
    paths = [*(ROOT / "core").rglob("*.py"), ROOT / "text/addresses.py", ROOT / "text/encodings.py"]
    messages = "\n".join(text for path in paths for text in templates(path))
    messages += messages.replace("name has {}", f"name has {NAME_RULE}")
    assert [old for old in REWORDED if old not in messages] == []


def test_every_entry_keeps_the_variable_parts_and_is_applied_only_once() -> None:
    """The CLI rewords what the API has reworded already."""
    values = ["anna", "{x} \\1", "7"]
    for old, new in REWORDED.items():
        expected = f"user x: {new.format(*values)}."
        assert reworded(f"user x: {old.format(*values)}.") == expected
        assert reworded(expected) == expected


def test_api_callers_and_file_transfer_clients_get_the_reworded_message() -> None:
    message = "report.csv waits for its inspection; try again later"
    expected = "report.csv is pending inspection; try again later"
    assert describe(Refused(Code.CONFLICT, message))[1] == expected
    assert expected.encode() in error(409, message, Code.CONFLICT).body
