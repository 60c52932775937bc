"""The generated pages and lists of pages in docs/ are up to date and complete."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftmft.cli.common import exit_codes
from raftmft.node.api.openapi import shape
from raftmft.server.admin.cluster import STATUS
from scripts.manual import api, contents, markup, promises, reference
from scripts.manual.key_meanings import MEANINGS
from tests.support.command_line import LEAVES

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def pages() -> dict[str, str]:
    return reference.pages()


def test_the_committed_pages_match_the_code(pages: dict[str, str]) -> None:
    stale = reference.stale(pages)
    assert not stale, f"out of date in docs/: {', '.join(stale)}; run ./scripts/docs and commit the result"


def test_edited_missing_and_obsolete_pages_are_stale(tmp_path: Path) -> None:
    (tmp_path / "same.md").write_text("text\n")
    (tmp_path / "edited.md").write_text("text \n")
    (tmp_path / "reference/api").mkdir(parents=True)
    (tmp_path / "reference/api/obsolete.md").write_text("text\n")
    generated = dict.fromkeys(["same.md", "edited.md", "missing.md"], "text\n")
    assert reference.stale(generated, tmp_path) == ["edited.md", "missing.md", "reference/api/obsolete.md"]


def test_the_pages_do_not_depend_on_the_terminal_or_environment(
    pages: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "37")
    monkeypatch.setenv("RAFTMFT_DATA_DIR", "/somewhere")
    assert reference.pages() == pages


def test_every_command_is_listed_with_every_option(pages: dict[str, str]) -> None:
    page = "".join(text for name, text in pages.items() if name.startswith("reference/commands"))
    sections = dict(section.split("\n", 1) for section in re.split(r"^#+ ", page, flags=re.M)[1:])
    for words, command in LEAVES.items():
        text = sections[" ".join(("raftmft", *words))]
        text += sections["Connection options"] if "#connection-options)" in text else ""
        text += sections["Output format"] if "#output-format)" in text else ""
        first_cells = " ".join(re.findall(r"^\| (`.*?) \|", text, re.MULTILINE))
        accepted = {
            name
            for parameter in command.params
            for name in (*parameter.opts, *parameter.secondary_opts)
            if name.startswith("-")
        }
        assert set(re.findall(r"`(--?[a-z][a-z0-9-]*)", first_cells)) == accepted, words


def test_the_status_is_listed_with_every_key(pages: dict[str, str]) -> None:
    listed = set(re.findall(r"^\| `(\S+)` \|", pages["reference/api/status.md"], re.MULTILINE))
    assert listed >= {*STATUS, *(f"members[].{key}" for key in STATUS["members"][0])}


def test_every_explained_key_is_in_a_response(pages: dict[str, str]) -> None:
    assert not [key for (name, key), text in MEANINGS.items() if text not in pages[f"reference/api/{name}.md"]]


def test_nested_nullable_and_optional_keys_of_a_response_are_listed() -> None:
    answer = {"jobs": [{"run": ({"id": int}, None), "result": None}], "warnings?": [str]}
    assert list(api.response_keys(shape(answer))) == [
        ("`jobs`", "list of objects"),
        ("`jobs[].run`", "object or null"),
        ("`jobs[].run.id`", "integer"),
        ("`jobs[].result`", "any"),
        ("`warnings`", "list of strings, optional"),
    ]


def test_both_marks_list_a_test_file_but_a_string_does_not(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_a.py").write_text('pytestmark = [pytest.mark.slow, pytest.mark.contract(1, "uploads")]')
    (tmp_path / "tests/test_b.py").write_text("@pytest.mark.promise(1)\ndef test(): 'pytest.mark.promise(2)'")
    assert promises.marked_files(tmp_path) == {
        1: ["tests/test_a.py", "tests/test_b.py"],
        "uploads": ["tests/test_a.py"],
    }


def test_the_lists_of_pages_are_complete(pages: dict[str, str]) -> None:
    lists = ("index.md", "internals/index.md", "reference/commands.md", "reference/api.md")
    listed = {
        (contents.DOCS / name).parent.joinpath(link).resolve()
        for name in lists
        for link in re.findall(r"\]\((.+?)\)", pages[name].rpartition(contents.MARKER)[2])
    }
    existing = {*contents.DOCS.rglob("*.md"), *(contents.CHECKOUT / "raftmft").rglob("DESIGN.md")}
    assert existing - listed == {contents.DOCS / "index.md"}, "add the page to the navigation in mkdocs.yml"


def test_every_exit_code_has_a_meaning() -> None:
    codes = [value for name, value in vars(exit_codes).items() if name.isupper() and isinstance(value, int)]
    assert codes == list(exit_codes.MEANINGS) == [0, 1, 2, 3, 4, 5, 6, 130]


@pytest.mark.parametrize(
    ("plain", "markdown"),
    [
        ("Run 'raftmft member list' for the member's name.", "Run `raftmft member list` for the member's name."),
        ("Names such as *.csv,!tmp* (or --all).", "Names such as `*.csv,!tmp*` (or `--all`)."),
        (r"A byte is written as \xNN; use - for a pipe.", r"A byte is written as `\xNN`; use `-` for a pipe."),
        ("HOST or [HOST]:PORT, if 1 <= n", "HOST or `[HOST]:PORT`, if 1 &lt;= n"),
    ],
)
def test_help_text_is_not_mistaken_for_markup(plain: str, markdown: str) -> None:
    assert markup.inline(plain) == markdown


def test_wrapping_does_not_start_a_list() -> None:
    assert markup.paragraph(f"{'x' * 116} is 1. Next").splitlines()[1] == "is 1. Next"
