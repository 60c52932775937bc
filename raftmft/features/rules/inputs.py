"""Which file each step of a rule works on: the event's own (the *source*), or the *result* of an earlier step.

Only encrypt and decrypt have results. By default, actions that send a file out take the latest one, and encrypt takes
the latest decrypted file, so that a rule can re-encrypt. All other actions take the source. `file=` overrides that.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.features.rules.actions.base import Invalid, Options

SOURCE, RESULT = "source", "result"
CONVERSIONS = ("encrypt", "decrypt")
TAKES_RESULT_OF = {"push": CONVERSIONS, "command": CONVERSIONS, "encrypt": ("decrypt",)}
Step = tuple[str, Options]


def input_steps(steps: Sequence[Step]) -> list[int]:
    """For each step, the step (counted from 1) whose result it gets, or 0 for the source. Raises ValueError."""
    found = []
    for at, (name, options) in enumerate(steps):
        choice = options["file"]
        if choice not in ("", SOURCE, RESULT):
            raise Invalid(f"{name}: file must be {SOURCE} or {RESULT}", "file", at + 1)
        producers = {SOURCE: (), RESULT: CONVERSIONS}.get(choice, TAKES_RESULT_OF.get(name, ()))
        found.append(max((number for number, (earlier, _) in enumerate(steps[:at], 1) if earlier in producers),
                         default=0))
        if choice == RESULT and not found[-1]:
            raise Invalid(f"{name}: file={RESULT} needs an earlier step that encrypts or decrypts", "file", at + 1)
    return found


def input_text(step: int) -> str:
    """Describes an element of `input_steps` in words."""
    return f"the result of step {step}" if step else "the source file"


def warnings(steps: Sequence[Step]) -> list[str]:
    """Lines about steps that put the clear text somewhere although the rule has encrypted it."""
    return [f"step {at + 1} ({name}) gets the source file, not the encrypted one; add file={RESULT} for that, or "
            f"file={SOURCE} to confirm"
            for at, (name, options) in enumerate(steps)
            if name in ("copy", "move") and not options["file"] and "encrypt" in [earlier for earlier, _ in steps[:at]]]
