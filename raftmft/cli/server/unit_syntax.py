"""Writes and reads the command lines of systemd units (systemd.syntax(7), systemd.service(5))."""

from __future__ import annotations

import re
import shlex

from raftmft.errors import ConfigError


def command_line(*words: str) -> str:
    """Returns a value for ExecStart=. Raises ConfigError."""
    return " ".join(quoted(word.replace("$", "$$")) for word in words)


def quoted(word: str) -> str:
    """Quotes one word. Raises ConfigError."""
    if not word.isprintable():
        raise ConfigError(f"{word!r} cannot be used in a systemd unit; choose another name")
    if re.fullmatch(r"[\w./=-]+", word):
        return word
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%") + '"'


def exec_start(unit: str) -> str:
    """Returns the last value of ExecStart= in a unit or a drop-in, or ""."""
    joined = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", unit).replace("\\\n", " ")
    return ["", *re.findall(r"(?m)^[ \t]*ExecStart[ \t]*=(.*)$", joined)][-1].strip()


def arguments_of(unit: str, *command: str) -> list[str]:
    """Returns the words that follow `command` in a unit's ExecStart=. Raises ValueError."""
    words = shlex.split(exec_start(unit))
    for end in range(len(command), len(words) + 1):
        if tuple(words[end - len(command) : end]) == command:
            return list(map(_literal, words[end:]))
    raise ValueError(f"it does not call raftmft {' '.join(command)}")


def _literal(word: str) -> str:
    if re.search(r"[$%\\]", re.sub(r"\$\$|%%|\\(?!x[0-9a-fA-F]{2})", "", word)):
        raise ValueError("its command contains a variable or an escape sequence")
    return word.replace("$$", "$").replace("%%", "%")
