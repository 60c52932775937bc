"""Starts Python without importing modules from the current directory.

`python -m` and `python -c` put the current directory first on the module search path, so anyone who can write there
could run code as the node. Every Python process that raftmft starts gets its command line from `python_command`.
"""

import os
import sys

_SAFE_PATH_OPTIONS = ("-P", "-I")


def python_command(*arguments: str) -> list[str]:
    """Returns the command line that runs this interpreter with `arguments`, ignoring the current directory.

    If this process ignores PYTHONPATH and the user's site directory, as the single file does, so does the new one.
    """
    is_safe = bool(arguments) and arguments[0] in _SAFE_PATH_OPTIONS
    return [sys.executable, *([] if is_safe else ["-I" if sys.flags.isolated else "-P"]), *arguments]


def build_name() -> str | None:
    """Returns the name of the self-contained build that is running, or None in an installation with pip."""
    try:
        with open(os.path.join(sys.prefix, "BUILD"), encoding="ascii") as file:
            return file.read().strip()
    except OSError, ValueError:
        return None


def restrict_search_path() -> None:
    """Removes the current directory that `python -m raftmft` has put on this process's module search path.

    The exception is a source checkout that is run from its root. It may not be installed, so it stays on the path and
    is passed to child processes in PYTHONPATH.
    """
    if sys.flags.safe_path:
        return
    try:
        current = os.getcwd()
    except OSError:  # Python adds nothing to the path if the directory has been deleted
        return
    if sys.path[0] not in ("", current):
        return
    if current != os.path.dirname(os.path.dirname(os.path.abspath(__file__))):
        del sys.path[0]
        return
    inherited = os.environ.get("PYTHONPATH", "")
    if current not in inherited.split(os.pathsep):
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (current, inherited)))
