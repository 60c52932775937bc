"""Extracts SQL from the source and compiles it. As a program, it compiles the candidates on its standard input.

Strings are evaluated with the constants of their module. A part that is known only at run time is replaced by each of
FILLERS in turn, and a fragment is completed by each of FRAMES. Many candidates are therefore not valid, and the results
are meaningful only in comparison with those of another version of SQLite.
"""

from __future__ import annotations

import ast
import importlib
import json
import re
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import islice, product
from pathlib import Path
from typing import Any

import raftmft
from raftmft.core import levels

ROOT = Path(raftmft.__file__).parent
STATEMENT = re.compile(r"\s*(SELECT|INSERT|REPLACE|UPDATE|DELETE|WITH|CREATE|ALTER|DROP|VACUUM|PRAGMA)\s")
KEYWORD = re.compile(
    r"\b(SELECT|INSERT|UPDATE|DELETE|CREATE|ALTER|DROP|VACUUM|PRAGMA|WHERE|AND|OR|IS|BY|JOIN|CONFLICT"
    r"|RETURNING)\s|[=<>] \?|->>"
)
FILLERS = ("1", "", "inodes", "id = 1")
FRAMES = (
    "SELECT {}",
    "SELECT 1 {}",
    "SELECT 1 FROM inodes {}",
    "INSERT INTO inodes (id) SELECT 1 FROM inodes WHERE {}",
    "INSERT INTO inodes (id) VALUES (1) {}",
)
MAX_VARIANTS = 64
UNKNOWN = "\0"


def text_of(node: ast.AST, names: dict[str, Any]) -> str:
    """The value of an expression, with UNKNOWN for the parts that are not constants."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return "".join(text_of(part, names) for part in parts)
        case ast.FormattedValue(value=value):
            return text_of(value, names)
        case ast.BinOp(left=left, op=ast.Add(), right=right):
            return text_of(left, names) + text_of(right, names)
        case ast.Name(id=name) if isinstance(names.get(name), str | int):
            return str(names[name])
    return UNKNOWN


def strings_in(node: ast.AST) -> Iterator[ast.expr]:
    """The expressions that look like SQL, without docstrings."""
    if isinstance(node, ast.Constant | ast.JoinedStr | ast.BinOp) and KEYWORD.search(text_of(node, {})):
        yield node
    if not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from strings_in(child)


def variants(text: str) -> Iterator[str]:
    """The complete statements that a string may be part of."""
    for piece in [text] if "TRIGGER" in text else text.split(";"):
        first, *rest = re.split(UNKNOWN + r"|\{\w*\}", piece)
        for fillers in islice(product(FILLERS, repeat=len(rest)), MAX_VARIANTS):
            sql = (first + "".join(map(str.__add__, fillers, rest, strict=False))).strip()
            yield from [sql] if STATEMENT.match(sql) else (frame.format(sql) for frame in FRAMES)


def extract() -> dict[str, str]:
    """Maps each candidate to its file and line."""
    found: dict[str, str] = {}
    for path in sorted(ROOT.rglob("*.py")):
        source = path.read_text()
        name = path.relative_to(ROOT.parent)
        for node in strings_in(ast.parse(source)) if KEYWORD.search(source) else ():
            module = importlib.import_module(".".join(name.with_suffix("").parts))
            for sql in variants(text_of(node, vars(module))):
                found.setdefault(sql, f"{name}:{node.lineno}")
    return found


def databases(candidates: dict[str, str]) -> list[sqlite3.Connection]:
    """The state at the newest level, an empty database, and one for each other package that creates tables."""
    made = {name: sqlite3.connect(":memory:", isolation_level=None) for name in ("state", "empty")}
    for level in (levels.INITIAL, *levels.CURRENT._levels):
        for statement in level.changes:
            made["state"].execute(statement)
    for sql, place in candidates.items():
        if sql.startswith("CREATE") and "tables.py" not in place:
            if (package := place.rpartition("/")[0]) not in made:
                made[package] = sqlite3.connect(":memory:", isolation_level=None)
            with suppress(sqlite3.Error):
                made[package].execute(sql)
    return list(made.values())


def compile_error(db: sqlite3.Connection, sql: str) -> str:
    """Returns "" if the statement compiles."""
    if pragma := re.match(r"PRAGMA (\w+)", sql):  # SQLite ignores unknown pragmas
        return "" if (pragma[1],) in db.execute("PRAGMA pragma_list").fetchall() else "no such pragma"
    try:
        db.executescript(f"EXPLAIN QUERY PLAN {sql}")
    except sqlite3.Error as error:
        return str(error)
    return ""


def compile_all(candidates: dict[str, str]) -> dict[str, str]:
    """Maps each candidate to "" if it compiles in any database, and otherwise to its error in the state."""
    state, *others = opened = databases(candidates)
    errors = {}
    for sql in candidates:
        error = compile_error(state, sql)
        is_final = not error or is_syntax_error(error)
        errors[sql] = error if is_final or all(compile_error(db, sql) for db in others) else ""
    for db in opened:
        db.close()
    return errors


def is_syntax_error(error: str) -> bool:
    return any(text in error for text in ("syntax error", "unrecognized token", "incomplete input"))


def functions() -> list[str]:
    """The names of this library's SQL functions."""
    with closing(sqlite3.connect(":memory:")) as db:
        return [name for (name,) in db.execute("SELECT DISTINCT name FROM pragma_function_list")]


if __name__ == "__main__":
    json.dump(
        {"version": sqlite3.sqlite_version, "functions": functions(), "errors": compile_all(json.load(sys.stdin))},
        sys.stdout,
    )
