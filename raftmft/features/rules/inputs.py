"""Which file each step of a rule works on: the event's own (the *source*), or the *result* of an earlier step.

A step that converts a file into one other file has a result. By default, actions that send a file out or convert it
take the latest one. The exceptions are decrypt, which takes the source, and encrypt, which skips the results of encrypt
so that a rule can encrypt for several recipients. All other actions take the source. `file=` overrides that.

The entries that unzip publishes are not results. Each is an upload for other rules, with an event of its own.

A *private* result is lost unless a step takes it, so more actions do: those in TAKES_PRIVATE_RESULT_OF, and a move if
no other step takes it. The entries of a private unzip are results.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from raftmft.core.rules.corrections.sources import OWN_NAME
from raftmft.core.rules.file_lists import FOR_EACH_FILE
from raftmft.features.rules.actions.base import Invalid, Options

SOURCE = "source"
RESULT = "result"
CONVERSIONS = ("encrypt", "decrypt", "zip", "convert", "command")
RESULT_NEEDS = {"command": "to"}
"""The conversions that have a result only if an option is given."""
TAKES_RESULT_OF = {
    **dict.fromkeys(("push", "command", "zip", "unzip", "convert"), CONVERSIONS),
    "encrypt": ("decrypt", "zip", "convert", "command"),
}
PRODUCERS = (*CONVERSIONS, "unzip")
TAKES_PRIVATE_RESULT_OF = {
    **{name: (*producers, "unzip") for name, producers in TAKES_RESULT_OF.items()},
    "decrypt": ("unzip", "convert", "command", "decrypt"),
    "copy": PRODUCERS,
}
TAKES_UNUSED_RESULT = ("move", "rename")
_ON_SOURCE = ("copy", *TAKES_UNUSED_RESULT, "delete")
Step = tuple[str, Options]


def has_result(name: str, options: Options) -> bool:
    """Whether a step writes a file that later steps can get."""
    return name in CONVERSIONS and (name not in RESULT_NEEDS or bool(options.get(RESULT_NEEDS[name])))


def input_steps(steps: Sequence[Step], private: Collection[int] = ()) -> list[int]:
    """For each step, the step (counted from 1) whose result it gets, or 0 for the source. Raises ValueError.

    `private` has the steps whose results are private.
    """
    found = []
    for at, (name, options) in enumerate(steps):
        choice = options["file"]
        if choice not in ("", SOURCE, RESULT):
            raise Invalid(f"{name}: file must be {SOURCE} or {RESULT}", "file", at + 1)
        producers = {SOURCE: (), RESULT: CONVERSIONS}.get(choice, TAKES_RESULT_OF.get(name, ()))
        private_producers = {SOURCE: (), RESULT: PRODUCERS}.get(choice, TAKES_PRIVATE_RESULT_OF.get(name, ()))
        taken = [
            number
            for number, earlier in enumerate(steps[:at], 1)
            if (
                earlier[0] in private_producers
                if number in private
                else earlier[0] in producers and has_result(*earlier)
            )
        ]
        if name == "copy" and taken:  # after `decrypt, encrypt to=`, it must not get the clear text
            taken += [number for number, earlier in enumerate(steps[:at], 1) if has_result(*earlier)]
        found.append(max(taken, default=0))
        if choice == RESULT and not found[-1]:
            raise Invalid(
                f"{name}: file={RESULT} needs an earlier step that writes one file: encrypt, decrypt, zip, "
                "convert or command to=",
                "file",
                at + 1,
            )
    for at, (name, options) in enumerate(steps):
        latest = max((number for number in private if number <= at), default=0)
        if name in TAKES_UNUSED_RESULT and not options["file"] and latest not in _used(steps, found):
            found[at] = latest
    unused = [step for step in private if step not in _used(steps, found)]
    for at, (name, options) in enumerate(steps):
        if unused and name == "delete" and not options["file"]:
            raise Invalid(
                f"delete would lose the file, because no step uses the private result of step {unused[0]}; "
                f"add to= to that step, or file={SOURCE} to confirm",
                "file",
                at + 1,
            )
    return found


def _used(steps: Sequence[Step], inputs: Sequence[int]) -> set[int]:
    """The steps whose result another step delivers or converts."""
    return {
        source
        for (name, _), source in zip(steps, inputs, strict=True)
        if name in (*TAKES_PRIVATE_RESULT_OF, *TAKES_UNUSED_RESULT)
    }


def passed_on(steps: Sequence[Step], inputs: Sequence[int]) -> set[int]:
    """The steps whose result another step pushes, copies or converts. A program without output may only check it."""
    return {
        source
        for (name, options), source in zip(steps, inputs, strict=True)
        if source and (name in ("push", "copy", "unzip") or has_result(name, options))
    }


def are_delivered(steps: Sequence[Step], results: Collection[int]) -> bool:
    """Whether a later step delivers or converts one of these results. A copy or move does so only with file=result."""
    return not _used(steps, _inputs_with_source(steps, results, _ON_SOURCE)).isdisjoint(results)


def check_default(steps: Sequence[Step], results: Collection[int], are_private: bool, offset: int) -> None:
    """Raises Invalid if the default would lose a result, or a copy or move might publish clear text by mistake."""
    inputs = _inputs_with_source(steps, results, _ON_SOURCE)
    if are_private and (lost := min(set(results) - _used(steps, inputs), default=0)):
        advice = "no later step delivers its result, which would be private; add to= to keep it, or set --results"
        raise Invalid(f"{steps[lost - 1][0]}: {advice}", "to", offset + lost)
    for at, other in enumerate(_inputs_with_source(steps, results, ("delete",))):
        if other != inputs[at] and (are_private or steps[other - 1][0] == "encrypt"):
            advice = f"add file={SOURCE} for the source file, or file={RESULT} for the result of {steps[other - 1][0]}"
            raise Invalid(f"{steps[at][0]}: {advice}", "file", offset + at + 1)


def _inputs_with_source(steps: Sequence[Step], private: Collection[int], names: Collection[str]) -> list[int]:
    """Like `input_steps`, if these actions get the source by default."""
    chosen = [(name, {**given, "file": given["file"] or SOURCE} if name in names else given) for name, given in steps]
    return input_steps(chosen, private)


def is_unpacked(steps: Sequence[Step], inputs: Sequence[int], step: int) -> bool:
    """Whether a step has one result for each file of an archive."""
    while step and steps[step - 1][0] not in ("zip", "unzip"):
        step = inputs[step - 1]
    return bool(step) and steps[step - 1][0] == "unzip"


def input_text(step: int) -> str:
    """Describes an element of `input_steps` in words."""
    return f"the result of step {step}" if step else "the source file"


def warnings(steps: Sequence[Step], private: Collection[int] = ()) -> list[str]:
    """Lines about steps that get the clear text after an encryption, or the archive after it was unpacked, and
    about private results that would be lost.
    """
    inputs = input_steps(steps, private)
    lines = [
        f"no step uses the private result of step {step} ({steps[step - 1][0]}), so it is lost; add to= to keep "
        "it, or add a step that delivers it"
        for step in private
        if step not in _used(steps, inputs)
    ]
    for at, (name, options) in enumerate(steps):
        earlier = [] if options["file"] else [one for step, (one, _) in enumerate(steps[:at], 1) if step not in private]
        to = options.get("to", "")
        if name in FOR_EACH_FILE and to and not OWN_NAME.search(to) and is_unpacked(steps, inputs, inputs[at]):
            lines.append(f"step {at + 1} ({name}) gives all unpacked files the same name; end to= with a slash")
        if name in ("copy", "move") and "encrypt" in earlier and not inputs[at]:
            lines.append(
                f"step {at + 1} ({name}) gets the source file, not the encrypted one; add file={RESULT} for "
                f"that, or file={SOURCE} to confirm"
            )
        if (
            name == "copy"
            and not options["file"]
            and inputs[at] in private
            and any(other != "copy" and source == inputs[at] for (other, _), source in zip(steps, inputs, strict=True))
        ):
            lines.append(
                f"step {at + 1} (copy) publishes the private result of step {inputs[at]}; add file={SOURCE} "
                f"to copy the source file, or file={RESULT} to confirm"
            )
        if name in TAKES_RESULT_OF and "unzip" in earlier:
            lines.append(
                f"step {at + 1} ({name}) does not get the unpacked files; use --results private for that, "
                "or set file= to confirm"
            )
    return lines
