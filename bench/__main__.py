"""Runs the benchmark that the command line names.

A benchmark is a module with two functions, `add_options(parser)` and `run(options)`. Its docstring is its help text.
This module imports only the standard library, so that listing the benchmarks needs no virtual environment.
"""

from __future__ import annotations

import argparse
import difflib
import importlib
import sys

from bench.catalog import BENCHMARKS, DEFAULT, MODULES

COMMAND = "./scripts/bench"
USAGE = f"""usage: {COMMAND} [NAME] [OPTIONS]

Runs a benchmark. The default is `{DEFAULT}`, which needs root and takes about half an hour.
`{COMMAND} NAME --help` describes the method and the options of a benchmark.
"""


def listing() -> str:
    """Returns the names of all benchmarks by subject, each with its summary."""
    width = max(map(len, MODULES)) + 2
    return "\n\n".join(
        "\n".join([f"{subject}:", *(f"  {name:{width}}{summary}" for name, summary in summaries.items())])
        for subject, summaries in BENCHMARKS.items()
    )


def unknown(name: str) -> str:
    """Returns the error message for a name that is not a benchmark, with suggestions if there are any."""
    similar = (
        list(BENCHMARKS.get(name, ()))
        or [known for known in MODULES if name in known]
        or difflib.get_close_matches(name, MODULES)
    )
    suggestion = f" Did you mean {' or '.join(similar)}?" if similar else ""
    return f"There is no benchmark named {name!r}.{suggestion} `{COMMAND} --list` shows all names."


def main(arguments: list[str]) -> int:
    """Returns the exit code, which is 2 for an unknown name."""
    first = arguments[0] if arguments else DEFAULT
    if first in ("-h", "--help", "--list"):
        print(listing() if first == "--list" else f"{USAGE}\n{listing()}")
        return 0
    name, options = (DEFAULT, arguments) if first.startswith("-") else (first, arguments[1:])
    if name not in MODULES:
        print(unknown(name), file=sys.stderr)
        return 2
    benchmark = importlib.import_module(MODULES[name])
    parser = argparse.ArgumentParser(
        prog=f"{COMMAND} {name}", description=benchmark.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    benchmark.add_options(parser)
    benchmark.run(parser.parse_args(options))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
