"""The action `command`: runs an allowed program with the file on standard input. Exit status 0 is success."""

from __future__ import annotations

import os
import shlex
from contextlib import aclosing

from raftmft.features.rules.actions.base import PLACEHOLDERS, Facts, Job, Kind, Options, check_template, fill
from raftmft.features.rules.actions.forms import Form, Input
from raftmft.node.egress import running
from raftmft.node.egress.errors import Failed
from raftmft.text.display import one_line

_OPTION_PREFIXES = ("-", "+", "@")
"""Programs interpret an argument with one of these prefixes as an option or as a file of options."""


def words_of(line: str) -> list[str]:
    """Splits a command line into the program and its arguments, keeping the placeholders. Raises ValueError."""
    check_template(line)
    try:
        # Keeps {{ name }} in one word.
        words = shlex.split(fill(line, {name: f"{{{{{name}}}}}" for name in PLACEHOLDERS}, str))
    except ValueError:
        raise ValueError("run has a quote that is not closed, or ends with a backslash") from None
    running.check_program(words[0] if words else "")
    for word in words:
        check_template(word)
    return words


def arguments(line: str, facts: Facts) -> list[str]:
    """Fills in the command's placeholders. A fact can neither split a word nor turn it into an option."""
    filled = [(word, fill(word, facts, one_line)) for word in words_of(line)]
    return ["./" + text if text.startswith(_OPTION_PREFIXES) and not word.startswith(_OPTION_PREFIXES) else text
            for word, text in filled]


def _describe(options: Options, facts: Facts) -> str:
    return "run " + shlex.join(arguments(options["run"], facts))


async def run(options: Options, job: Job) -> running.Ran:
    """Runs the command and returns its result, whatever the exit status. Raises Failed if it cannot be run."""
    argv = arguments(options["run"], job.facts)
    env = {f"RAFTMFT_EVENT_{name.upper()}": one_line(str(job.facts[name])) for name in PLACEHOLDERS}
    async with aclosing(job.content()) as content:
        return await running.run_allowed(job.settings, argv, content, env=env | {"RAFTMFT_IDEMPOTENCY_KEY": job.key})


async def _perform(options: Options, job: Job) -> str:
    ran, program = await run(options, job), words_of(options["run"])[0]
    if ran.status:
        how = f"exited with status {ran.status}" if ran.status > 0 else f"was killed by signal {-ran.status}"
        # The program's output may repeat its arguments, so it is kept out of the attempt's audit record.
        raise Failed(f"{program} {how}: {ran.last_line or 'no error message'}", final=ran.status == os.EX_DATAERR,
                     answer=how)
    return "exited with status 0"


FORM = Form("Run a program", "Runs a program on the node, with the file on standard input.", {
    "run": Input("Program and arguments", "An absolute path that the setting commands allows on every host. No shell "
                 "is involved.", example="/usr/local/bin/import --name={{name}}", has_placeholders=True),
}, test="Runs the program once, with a short sample text on standard input and RAFTMFT_EVENT_EVENT=test.")
KIND = Kind({"run": None}, lambda options: words_of(options["run"]), _describe, _perform, timeout_s=60, form=FORM,
            destination=lambda options, _: words_of(options["run"])[0])
