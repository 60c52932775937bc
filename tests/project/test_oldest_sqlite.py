"""The oldest supported SQLite accepts all SQL in the source that the system's SQLite accepts."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.sql_statements import ROOT, extract, is_syntax_error, variants

pytestmark = pytest.mark.slow

OLDEST = Path(sys.prefix) / "sqlite" / "only"
TOO_NEW = (
    "DELETE FROM {table} WHERE {condition} RETURNING id",
    "INSERT INTO masks VALUES (?, 0, ?) ON CONFLICT DO UPDATE SET mask = 1",
    "WITH a AS MATERIALIZED (SELECT 1) SELECT * FROM a",
    "ALTER TABLE inodes DROP COLUMN size",
    "size > ? AND sign(size)",
)
"""These need 3.35, and show that the comparison works."""


def compiled(candidates: dict[str, str], library_path: str) -> dict[str, Any]:
    return json.loads(
        subprocess.check_output(
            [sys.executable, "-m", "tests.support.sql_statements"],
            input=json.dumps(candidates).encode(),
            cwd=ROOT.parent,
            env={**os.environ, "LD_LIBRARY_PATH": library_path},
        )
    )


@pytest.mark.skipif(not (OLDEST / "libsqlite3.so.0").exists(), reason="SQLite 3.34 is missing")
def test_no_statement_needs_a_newer_version() -> None:
    candidates = extract() | {sql: example for example in TOO_NEW for sql in variants(example)}
    old = compiled(candidates, str(OLDEST))
    new = compiled(candidates, "")
    if old["version"] == new["version"]:
        pytest.skip("a Python that can load both SQLite 3.34 and a later version is missing")
    assert old["version"].startswith("3.34.")
    assert len({place for sql, place in candidates.items() if not old["errors"][sql]}) > 700

    newer_functions = set(new["functions"]) - set(old["functions"])
    refused = {}
    for sql, place in candidates.items():
        old_error = old["errors"][sql]
        new_error = new["errors"][sql]
        if (
            old_error
            and not is_syntax_error(new_error)
            and (not new_error or is_syntax_error(old_error) or newer_functions & set(re.findall(r"(\w+)\(", sql)))
        ):
            refused[place] = f"{old_error}: {sql}"
    assert refused.keys() >= set(TOO_NEW)
    assert {place: error for place, error in refused.items() if place not in TOO_NEW} == {}
