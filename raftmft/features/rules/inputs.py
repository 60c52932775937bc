"""Which file each step of a rule works on: the event's own (the *source*), or the *result* of an earlier step.

A step that converts a file into one other file has a result. By default, actions that send a file out or convert it
take the latest one. The exceptions are decrypt, which takes the source, and encrypt, which skips the results of encrypt
so that a rule can encrypt for several recipients. All other actions take the source. `file=` overrides that.

The entries that unzip writes are not results. Each is an upload for other rules, with an event of its own.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.features.rules.actions.base import Invalid, Options

SOURCE, RESULT = "source", "result"
CONVERSIONS = ("encrypt", "decrypt", "zip", "command")
RESULT_NEEDS = {"command": "to"}
"""The conversions that have a result only if an option is given."""
TAKES_RESULT_OF = {**dict.fromkeys(("push", "command", "zip", "unzip"), CONVERSIONS),
                   "encrypt": ("decrypt", "zip", "command")}
Step = tuple[str, Options]


def has_result(name: str, options: Options) -> bool:
    """Whether a step writes a file that later steps can get."""
    return name in CONVERSIONS and (name not in RESULT_NEEDS or bool(options.get(RESULT_NEEDS[name])))


def input_steps(steps: Sequence[Step]) -> list[int]:
    """For each step, the step (counted from 1) whose result it gets, or 0 for the source. Raises ValueError."""
    found = []
    for at, (name, options) in enumerate(steps):
        choice = options["file"]
        if choice not in ("", SOURCE, RESULT):
            raise Invalid(f"{name}: file must be {SOURCE} or {RESULT}", "file", at + 1)
        producers = {SOURCE: (), RESULT: CONVERSIONS}.get(choice, TAKES_RESULT_OF.get(name, ()))
        found.append(max((number for number, earlier in enumerate(steps[:at], 1)
                          if earlier[0] in producers and has_result(*earlier)), default=0))
        if choice == RESULT and not found[-1]:
            raise Invalid(f"{name}: file={RESULT} needs an earlier step that writes one file: encrypt, decrypt, zip or "
                          "command to=", "file", at + 1)
    return found


def input_text(step: int) -> str:
    """Describes an element of `input_steps` in words."""
    return f"the result of step {step}" if step else "the source file"


def warnings(steps: Sequence[Step]) -> list[str]:
    """Lines about steps that get the clear text after an encryption, or the archive after it was unpacked."""
    lines = []
    for at, (name, options) in enumerate(steps):
        earlier = [] if options["file"] else [one for one, _ in steps[:at]]
        if name in ("copy", "move") and "encrypt" in earlier:
            lines.append(f"step {at + 1} ({name}) gets the source file, not the encrypted one; add file={RESULT} for "
                         f"that, or file={SOURCE} to confirm")
        if name in TAKES_RESULT_OF and "unzip" in earlier:
            lines.append(f"step {at + 1} ({name}) does not get the unpacked files; add a rule on uploads to their "
                         "folder for that, or set file= to confirm")
    return lines
