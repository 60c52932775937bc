"""Every command, option and path that a page names exists, every link works, and every page can be reached."""

from __future__ import annotations

import functools
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftmft import __version__
from raftmft.cli.main import cli
from raftmft.core.options import OPTIONS
from raftmft.protocols.ftp.commands import COMMANDS as FTP_COMMANDS
from tests.support.manual.fences import CHECKOUT, PAGES, blocks, shell_blocks
from tests.support.manual.pages import ABSENT, ELSEWHERE, HERE, LASTING

pytestmark = pytest.mark.slow

_SPAN = re.compile(r"(?<!`)`([^`]+)`(?!`)")
_LINK = re.compile(r"(?<!!)\[[^\]]*\]\(([^)\s]+)\)")
_IN_A_LINE = re.compile(r"(?:^\s*|[(;&|]\s*|\bsudo )(?:\S*/)?raftmft ((?:[^;&|)`#]|\|(?=\w))+)")


def outside_blocks(page: str) -> str:
    return re.sub(r"^( *)```(?:.*\n)*?\1```$", "", (CHECKOUT / page).read_text(), flags=re.MULTILINE)


def named_commands(page: str) -> list[str]:
    """Returns the text after each `raftmft` in the page's shell blocks and code spans."""
    code = [block.text.replace("\\\n", " ") for block in blocks(page) if block.kind == "sh"]
    code += [" ".join(span.split()) for span in _SPAN.findall(outside_blocks(page)) if span.startswith("raftmft ")]
    return [found.strip() for text in code for line in text.splitlines() for found in _IN_A_LINE.findall(line)]


def problem(words: list[str]) -> str | None:
    """Returns what is wrong with a command line, or None. a|b means either of two commands."""
    command: click.Command = cli
    for at, word in enumerate(words):
        if isinstance(command, click.Group) and not word.startswith("-"):
            found = [command.get_command(click.Context(command), name) for name in word.split("|")]
            if None in found:
                return f"there is no command {word}"
            if len(found) > 1:
                return next(filter(None, (problem_of(c, words[at + 1 :]) for c in found[:1] if c)), None)
            command = found[0]  # type: ignore[assignment]
        else:
            return problem_of(command, words[at:])
    return None


def problem_of(command: click.Command, words: list[str]) -> str | None:
    known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)} | {"--help"}
    given = {option for word in words for option in re.findall(r"^\[?(--?[a-z][a-z0-9-]*)", word)}
    unknown = given - known
    return f"{command.name} has no {', '.join(sorted(unknown))}" if unknown else None


@pytest.mark.parametrize("page", PAGES)
def test_commands_exist_with_these_options(page: str) -> None:
    wrong = []
    for text in named_commands(page):
        lexer = shlex.shlex(text, posix=True, punctuation_chars=False)
        lexer.whitespace_split = True
        lexer.commenters = ""
        try:
            words = list(lexer)
        except ValueError:
            words = text.split()
        if error := problem(words):
            wrong.append(f"raftmft {text}: {error}")
    assert not wrong, "\n".join(wrong)


@functools.cache
def anchors(text: str) -> set[str]:
    """Returns the anchors that GitHub generates for the headings of a page."""
    text = re.sub(r"^```(?:.*\n)*?```$", "", text, flags=re.MULTILINE)
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(page: str) -> Iterator[tuple[Path, str]]:
    """Yields the file and anchor of each link into the repository."""
    for link in _LINK.findall(_SPAN.sub("", outside_blocks(page))):
        if not re.match(r"[a-z]+:", link):
            path, _, anchor = link.partition("#")
            yield Path(os.path.normpath((CHECKOUT / page).parent / path if path else CHECKOUT / page)), anchor


@pytest.mark.parametrize("page", PAGES)
def test_link_targets_and_anchors_exist(page: str) -> None:
    broken = [
        f"{target}#{anchor}"
        for target, anchor in links(page)
        if not target.exists() or (anchor and anchor not in anchors(target.read_text()))
    ]
    assert not broken, broken


@pytest.mark.parametrize("page", PAGES)
def test_scripts_exist(page: str) -> None:
    text = (CHECKOUT / page).read_text()
    named = set(re.findall(r"(?<![\w/])(?:\./)?((?:scripts|bench|tests|raftmft|deploy)/[\w/.*]*\w)", text))
    missing = [path for path in sorted(named) if not any(CHECKOUT.glob(path))]
    assert not missing, missing


PARTNER_PAGES = [page for page in PAGES if page.startswith("docs/partners/")]
_SFTP_REQUESTS = "OPEN|CLOSE|READ|WRITE|[LF]?STAT|F?SETSTAT|OPENDIR|READDIR|REMOVE|RENAME|MKDIR|RMDIR|SYMLINK|REALPATH"
_PROTOCOL_VERB = re.compile(rf"\b(?:{'|'.join(FTP_COMMANDS)}|{_SFTP_REQUESTS})\b|\b[Rr]epl(?:y|ies)\s+\d{{3}}\b")
_HTTP_METHOD = re.compile(r"\b(?:GET|HEAD|PUT|POST|PATCH|DELETE|OPTIONS)\b")
_INTERNAL_TERM = re.compile(
    r"\b(?:node|member|cluster|chunk|(?:un)?publish|partial|checkpoint|raft|quorum)(?:s|es|ed|ing)?\b", re.IGNORECASE
)


def jargon(text: str) -> list[str]:
    """Returns the words that a partner would not know. Code spans may quote HTTP requests, names and error messages."""
    prose = _SPAN.sub("", re.sub(r"\]\([^)]*\)", "]", text))
    return _PROTOCOL_VERB.findall(text) + _HTTP_METHOD.findall(prose) + _INTERNAL_TERM.findall(prose)


def test_jargon_is_recognized() -> None:
    text = "After `STOR` or CLOSE and the reply 226, a Node publishes a PUT. Remember `no quorum` and `GET /files`."
    assert jargon(text) == ["STOR", "CLOSE", "reply 226", "PUT", "Node", "publishes"]


@pytest.mark.parametrize("page", PARTNER_PAGES)
def test_a_page_for_partners_has_no_protocol_verbs_and_no_internal_terms(page: str) -> None:
    assert not jargon(outside_blocks(page))


@pytest.mark.parametrize("page", PARTNER_PAGES)
def test_a_page_for_partners_needs_no_other_section_and_no_access_to_the_cluster(page: str) -> None:
    assert not [target for target, _ in links(page) if target.parent != CHECKOUT / "docs/partners"]
    text = (CHECKOUT / page).read_text()
    assert not re.findall(r"\braftmft\s+\S+", text)
    assert not [key for key in OPTIONS if f"`{key}`" in text]


def test_the_readme_is_short() -> None:
    assert (CHECKOUT / "README.md").read_text().count("\n") <= 100


def test_the_contract_opens_with_a_link_to_each_promise() -> None:
    summary, _, details = (CHECKOUT / "docs/contract.md").read_text().partition("\n## Terms\n")
    linked = re.findall(r"(?m)^(\d+)\. \[.*\]\(#\1-", summary)
    assert linked and linked == re.findall(r"(?m)^### (\d+)\. ", details)


def test_each_release_begins_with_upgrade_steps_and_five_highlights() -> None:
    _, *releases, _first = (CHECKOUT / "CHANGELOG.md").read_text().split("\n## ")
    if releases[0].startswith(f"{__version__} (unreleased)\n"):  # it is completed when it is released
        del releases[0]
    assert releases
    for release in releases:
        _, steps, highlights, *_ = release.split("\n### ")
        assert steps.startswith("Upgrade steps\n") and highlights.startswith("Highlights\n")
        assert highlights.count("\n- ") == 5


def test_every_page_of_the_manual_is_reachable_from_the_readme() -> None:
    pages = {CHECKOUT / page: page for page in PAGES}
    reached = ["README.md"]
    for page in reached:  # grows during the loop
        reached += {pages[target] for target, _ in links(page) if target in pages}.difference(reached)
    unreachable = [page for page in PAGES if page.startswith(("docs/", "raftmft/")) and page not in reached]
    assert not unreachable, f"add these to mkdocs.yml and run ./scripts/docs, or link to them: {unreachable}"


def test_every_page_is_run_and_no_exception_is_stale() -> None:
    assert {page for page in PAGES if shell_blocks(page)} == {*HERE, *ELSEWHERE}
    assert {block.kind for page in PAGES for block in blocks(page)} <= {"sh", "toml", "json", "yaml", ""}, "use sh"
    text = "\n".join(block.text for page in HERE for block in shell_blocks(page))
    stale = [line for line in (*ABSENT, *LASTING) if line not in text]
    assert not stale, stale


def test_guides_do_not_mention_feature_levels() -> None:
    """The guides describe the current version. What differs during an upgrade belongs on the upgrade page."""
    allowed = (
        "docs/operations/upgrade.md",
        "docs/reference/",
        "docs/develop.md",
        "docs/internals/",
    )
    guides = [page for page in PAGES if page.startswith(("docs/", "README.md")) and not page.startswith(allowed)]
    mention = re.compile(r"\bfeature\s+levels?\b|\blevels?\s+\d", re.IGNORECASE)
    found = [f"{page}: {text}" for page in guides for text in mention.findall((CHECKOUT / page).read_text())]
    assert not found, "move these to docs/operations/upgrade.md"
