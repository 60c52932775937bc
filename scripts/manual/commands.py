"""Generates the command reference from the click commands.

It reads their attributes instead of formatting --help, whose text depends on the terminal and the version of click.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator

import click

from raftmft.cli.main import HEADINGS, cli
from scripts.manual.markup import bounds, codes, fenced, inline, page, paragraph, table

CONNECTION = ("--data-dir", "--admin", "--admin-token-file", "--admin-ca")
"""The options that select a node. They and OUTPUT are described once, instead of under each command."""
OUTPUT = "--output"
_SOURCE = "the commands in `raftmft/cli`"
_COLUMNS = ("Option", "Description")
_ANNOTATION = re.compile(r"\s*\[(default|env|required):? ?(.*?)\]")
"""Some help texts state a default, a variable or a requirement in click's notation."""


def commands_pages() -> dict[str, str]:
    """Returns the overview and one page for each heading of --help, by their paths in docs/reference."""
    paths = {heading: f"commands/{heading.lower().replace(' ', '-')}.md" for heading in HEADINGS}
    shared = _options(_child(cli, "status"))
    blocks = [
        paragraph(
            "`raftmft help COMMAND` prints the same information in a terminal. "
            "[The command line](../operations/cli.md) explains what the commands have in common, and "
            "[Stable interfaces](../surface.md) describes their JSON output and how to write sizes and times. "
            "See also the [exit codes](exit-codes.md)."
        ),
        table(
            ("Topic", "Commands"),
            [
                (f"[{heading}]({path})", ", ".join(f"[`{name}`]({path}#raftmft-{name})" for name in HEADINGS[heading]))
                for heading, path in paths.items()
            ],
        ),
        "## Common options",
        "Every command accepts `-h` or `--help`. `raftmft --version` prints the version.",
        "### Connection options",
        "A command that talks to a running node finds it through these options.",
        table(_COLUMNS, [_option_row(shared[name]) for name in CONNECTION]),
        "### Output format",
        table(_COLUMNS, [_option_row(shared[OUTPUT])]),
    ]
    pages = {"commands.md": page("Commands", _SOURCE, *blocks)}
    for heading, names in HEADINGS.items():
        sections = [block for name in names for block in _section(f"raftmft {name}", _child(cli, name), "##")]
        pages[paths[heading]] = page(
            f"Commands: {heading}", _SOURCE, "See also [all commands](../commands.md).", *sections
        )
    return pages


def _child(group: click.Group, name: str) -> click.Command:
    command = group.get_command(click.Context(group), name)
    assert command is not None, name
    return command


def _options(command: click.Command) -> dict[str, click.Option]:
    """Returns the visible options by their longest name."""
    return {
        max(option.opts, key=len): option
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden
    }


def _section(path: str, command: click.Command, rank: str) -> Iterator[str]:
    yield f"{rank} {path}"
    yield from (paragraph(inline(text)) for text in inspect.cleandoc(command.help or "").split("\n\n"))
    if isinstance(command, click.Group):
        for name in command.list_commands(click.Context(command)):
            yield from _section(f"{path} {name}", _child(command, name), "###")
        return
    options = _options(command)
    common = []
    if "--admin" in options:
        options = {name: option for name, option in options.items() if name not in CONNECTION}
        common.append("the [connection options](../commands.md#connection-options)")
    if options.pop(OUTPUT, None):
        common.append("[`--output`](../commands.md#output-format)")
    arguments = [_argument(parameter) for parameter in command.params if isinstance(parameter, click.Argument)]
    yield fenced(" ".join([path, *(["[OPTIONS]"] if options or common else []), *arguments]))
    yield table(_COLUMNS, map(_option_row, options.values()))
    yield f"Common options: {' and '.join(common)}." if common else ""
    yield "Example:"
    yield fenced((command.epilog or "").removeprefix("Example: "))


def _argument(argument: click.Argument) -> str:
    if argument.metavar:
        return argument.metavar
    is_choice = isinstance(argument.type, click.Choice)
    name = "|".join(_choices(argument)) if is_choice else argument.human_readable_name
    return (name if argument.required else f"[{name}]") + ("" if argument.nargs == 1 else "...")


def _choices(parameter: click.Parameter) -> list[str]:
    return [str(choice) for choice in getattr(parameter.type, "choices", ())]


def _option_row(option: click.Option) -> tuple[str, str]:
    *short, long = sorted(option.opts, key=len)
    names = [*short, long if option.is_flag else f"{long} {_placeholder(option)}", *option.secondary_opts]
    text = option.help or ""
    stated = dict(_ANNOTATION.findall(text))
    facts = [inline(_ANNOTATION.sub("", text))]
    if option.required or "required" in stated:
        facts.append("**Required.**")
    choices = _choices(option)
    if ", ".join(choices) not in text:
        facts.append(f"Values: {codes(choices)}.")
    if limits := bounds(getattr(option.type, "min", None), getattr(option.type, "max", None)):
        facts.append(f"Range: {limits}.")
    if "default" in stated:
        facts.append(f"Default: {inline(stated['default'])}.")
    elif option.show_default:
        facts.append(f"Default: `{option.default}`.")
    if option.envvar:
        facts.append(f"Environment: `{option.envvar}`.")
    return codes(names), " ".join(facts)


def _placeholder(option: click.Option) -> str:
    if option.metavar:
        return option.metavar
    if isinstance(option.type, click.Choice):
        return max(option.opts, key=len).removeprefix("--").upper()
    name = option.type.name.removesuffix(" range")
    return {"integer": "N", "float": "NUMBER", "filename": "FILE"}.get(name, name.upper())
