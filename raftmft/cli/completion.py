"""raftmft completion, and the answers to the scripts that it prints."""

from __future__ import annotations

import os
import re
from contextlib import suppress

import click
from click.shell_completion import CompletionItem, ShellComplete, get_completion_class, split_arg_string

from raftmft.cli.common.guesses import rewritten
from raftmft.cli.completion_names import offer_names

VARIABLE = "_RAFTMFT_COMPLETE"
BASH_SCRIPT = """\
_raftmft_completion() {
    local type value
    while IFS=, read -r type value; do
        case $type in
            plain) COMPREPLY+=("$value") ;;
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
        esac
    done < <(_RAFTMFT_LINE=${COMP_LINE:0:COMP_POINT} _RAFTMFT_WORD=$2 _RAFTMFT_COMPLETE=bash_complete \\
        "${1/#\\~\\//$HOME/}" 2>/dev/null)
}
complete -o nosort -F _raftmft_completion raftmft"""
"""click's script splits URLs and addresses at ':' and '@', expands patterns in names, and inserts them unquoted."""
_SPECIAL_IN = {"": r"[^\w@%+=:,./-]", "'": "'", '"': r'["$`\\!]'}
"""An open quote -> the characters that bash would interpret after it."""


@click.command(epilog='Example: eval "$(raftmft completion bash)"')
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a shell completion script.

    The script completes raftmft's commands and options in the given shell: bash, zsh or fish. It also completes the
    keys of 'raftmft config' and, if the node answers within a second, the names of users, rules, members and so on.
    A last candidate that ends with '...' means that there are more. The packages install the script themselves.
    """
    if shell == "bash":
        click.echo(BASH_SCRIPT)
    else:  # click's script for fish would cut a name at its first comma.
        script = _protocol(shell, click.Group()).source()
        click.echo(script.replace('string split ","', 'string split --max 1 ","'))


def answer(cli: click.Group) -> None:
    """Prints the completions that a script asks for, and ends the process. It never prints an error or reads input."""
    shell, _, request = os.environ[VARIABLE].partition("_")
    if request != "complete":
        return
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, 0)
    os.dup2(nothing, 2)
    with suppress(Exception):
        protocol = _protocol(shell, cli)
        if shell == "bash":
            items = _for_bash(protocol, os.environ["_RAFTMFT_LINE"], os.environ["_RAFTMFT_WORD"])
        else:
            items = _completions(protocol, *protocol.get_completion_args())
        click.echo("\n".join(map(protocol.format_completion, items)))
    os._exit(0)  # A request to the node may still be waiting.


def _protocol(shell: str, cli: click.Group) -> ShellComplete:
    kind = get_completion_class(shell)
    assert kind is not None, "click knows these shells"
    return kind(cli, {}, "raftmft", VARIABLE)


def _completions(protocol: ShellComplete, words: list[str], typed: str) -> list[CompletionItem]:
    """Returns the candidates for the whole word `typed`, which may have the form --option=value."""
    offer_names(protocol.cli, rewritten(click.Context(protocol.cli), words))
    items = protocol.get_completions(words, typed)
    if option := re.match(r"--[^=]+=", typed):
        return [CompletionItem(option[0] + item.value, item.type, item.help) for item in items]
    return items


def _for_bash(protocol: ShellComplete, line: str, replaced: str) -> list[CompletionItem]:
    """Returns quoted replacements for the end of the line, which begins after a space, an open quote, ':' or '='."""
    _, *words, typed = split_arg_string(line + "\0")  # The marker preserves an empty last word.
    typed = typed.removesuffix("\0")
    before = line.removesuffix(replaced)[-1:]
    quote = before if before in _SPECIAL_IN else ""
    kept = len(typed) - len("".join(split_arg_string(quote + replaced)))
    items = _completions(protocol, words, typed)
    return [CompletionItem(_quoted(item.value[kept:], quote), item.type) for item in items]


def _quoted(text: str, quote: str) -> str:
    """Escapes text for bash, and encloses it in `quote`, which bash merges with the one that was typed."""
    return quote + re.sub(_SPECIAL_IN[quote], rf"{quote}\\\g<0>{quote}", text) + quote
