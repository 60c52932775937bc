"""No decision depends on the wording of our own messages.

Use an exception class, a code or a field. If the text is stored or replicated and is the only carrier, share one
constant with the module that writes it, and say there that it cannot be reworded.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest

from raftmft.core.audit.kinds import REASONS
from tests.support.source_checks import ROOT, assert_no_violations, modules

pytestmark = pytest.mark.slow

EXCEPTION_TEXT = re.compile(r"\bstr\((\w+\.)*(error|failure|refusal|cause)\b")
MESSAGE = re.compile(r"(^|\.|\[')(text|message|reason|error|detail|outcome|problem|refusal|why)('\])?(\.lower\(\))?$")
METHODS = {"startswith", "endswith", "partition", "rpartition", "removeprefix", "removesuffix", "replace", "find"}
WORDS = re.compile(r"[a-z]{2}[:,;]? | [a-z]{2}")
LABEL = re.compile(r"\w+: ")
"""The name of a field, or a code, in front of a message."""
FROZEN = re.compile(r'^([A-Z_]+) = .*\n"""[^"]*cannot\sbe\sreworded', re.MULTILINE)
ALLOWED = {
    "cluster/tls.py": "OpenSSL's alerts",
    "core/sqlite_errors.py": "SQLite's errors",
    "drill/traffic.py": "the errors of OpenSSH's client",
    "node/auth/directory/refusals.py": "Active Directory's errors",
    "outbound/remote/ftps_control.py": "OpenSSL's alerts",
}
"""The modules that may match a text, and what they match."""
COPIES_IN_SCRIPTS = [
    ("web/api.js", "there is no route ", "errors.py"),
    ("web/options/values.js", "on or off", "core/option_types.py"),
    ("web/options/control.js", "or none", "core/options.py"),
    ("web/pages/cluster.js", "UDP", "node/members/status.py"),
    ("web/pages/audit.js", "still held", "core/audit/kinds.py"),
    ("web/pages/audit.js", "not inspected", "core/audit/kinds.py"),
    ("web/pages/audit.js", "put off", "core/retention/expiry.py"),
]
"""A browser cannot import a constant, and the API's responses have no other field for these."""


def comparisons(tree: ast.AST) -> Iterator[tuple[ast.expr, ast.expr, bool]]:
    """Yields (a text, what it is compared with, whether the whole text must be equal)."""
    for node in ast.walk(tree):
        match node:
            case ast.Compare(left, [ast.Eq() | ast.NotEq()], [right]):
                yield from ((left, right, True), (right, left, True))
            case ast.Compare(left, [ast.In() | ast.NotIn()], [right]):
                yield from ((left, right, True), (right, left, False))
            case ast.Call(ast.Attribute(ast.Name("re")), [pattern, text, *_]):
                yield text, pattern, False
            case ast.Call(ast.Attribute(text, method), [part, *_]) if method in METHODS:
                yield text, part, False


def lines_that_match_wording(source: str, frozen: set[str]) -> set[int]:
    """Finds words that are compared with a message, and constants other than `frozen` ones in an exception's text."""
    found = set()
    for text, other, is_whole in comparisons(ast.parse(source)):
        code = ast.unparse(text)
        is_exception = bool(EXCEPTION_TEXT.search(code))
        if not is_exception and not MESSAGE.search(code):
            continue
        literals = [one.value for one in ast.walk(other) if isinstance(one, ast.Constant) and type(one.value) is str]
        has_words = any(WORDS.search(one) for one in literals if one not in REASONS and not LABEL.fullmatch(one))
        name = ast.unparse(other).split(".")[-1] if isinstance(other, ast.Name | ast.Attribute) else ""
        if has_words or (is_exception and not is_whole and name.isupper() and name not in frozen):
            found.add(text.lineno)
    return found


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("GIVE_CA in str(failure)", True),
        ("'no quorum' not in str(error)", True),
        ("str(error).startswith(('none of ', 'x'))", True),
        ("str(error).replace(addresses.GIVE_CA, 'x')", True),
        ("record.outcome == 'renamed while held'", True),
        ("row['reason'] in ('no answer', 'x')", True),
        ("re.match(r'only \\d+ of', event.error)", True),
        ("str(refusal) == NO_TRIES_LEFT", False),
        ("record.outcome.startswith(kinds.STILL_HELD)", False),
        ("str(error).startswith(WRONG_OFFSET)", False),
        ("failure.reason == 'not found'", False),
    ],
)
def test_each_form_is_recognized(source: str, is_found: bool) -> None:
    assert bool(lines_that_match_wording(source, {"WRONG_OFFSET"})) == is_found


def test_no_decision_depends_on_the_wording_of_our_messages() -> None:
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in modules()}
    frozen = {name for source in sources.values() for name in FROZEN.findall(source)}
    found = {name: lines_that_match_wording(source, frozen) for name, source in sources.items()}
    assert_no_violations(
        (ROOT / name, line, "use an exception class, a code or a field")
        for name, lines in found.items()
        if name not in ALLOWED
        for line in sorted(lines)
    )
    assert not [name for name in ALLOWED if not found[name]], "remove these from the list"


@pytest.mark.parametrize(("script", "words", "producer"), COPIES_IN_SCRIPTS)
def test_the_words_that_a_script_looks_for_are_still_written(script: str, words: str, producer: str) -> None:
    assert words in (ROOT / script).read_text() and words in (ROOT / producer).read_text()
