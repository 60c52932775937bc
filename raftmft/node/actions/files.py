"""Copy, move, rename and delete. The state machine does them; here the target is found."""

from __future__ import annotations

import posixpath
from functools import partial

from raftmft.core.rules.actions.targets import EXISTS, OVERWRITE, WAIT
from raftmft.node.actions.base import Facts, Failed, Kind, Options, fill, is_yes

TARGET_OPTIONS = {"overwrite": "no", "exists": ""}
"""The options, besides `to`, of every action that writes a file in the cluster."""


def target_of(template: str, facts: Facts) -> str:
    """The path that `to=` means: beside the file unless it begins with a slash, with the file's name if it ends by one.
    Only {{path}}, {{file}} and {{before}} bring slashes, and nothing leads upward. Failed.
    """
    names = {name: str(value).replace("/", "_") for name, value in facts.items()}
    names |= {name: facts[name] for name in ("path", "file", "before")}
    path = fill(template + "{{name}}" * template.endswith("/"), names, lambda text: text or "_")
    steps = [step for step in path.split("/") if step]
    if {".", ".."} & set(steps):
        raise Failed(f"{path} has a name that is only dots", final=True)
    return posixpath.join("/" if template.startswith("/") else posixpath.dirname(facts["file"]), *steps)


def exists_of(options: Options) -> str:
    """What to do if the target's name is taken; overwrite=yes is the same as exists=overwrite. Raises ValueError."""
    overwrites, exists = is_yes(options, "overwrite"), options["exists"].lower()
    if exists and exists not in EXISTS:
        raise ValueError(f"exists must be one of {', '.join(EXISTS)}")
    if overwrites and exists not in ("", OVERWRITE):
        raise ValueError(f"overwrite=yes contradicts exists={exists}; give only one of them")
    return OVERWRITE if overwrites else exists or WAIT


def check_target(options: Options) -> None:
    """Checks `to` and TARGET_OPTIONS. Raises ValueError."""
    exists_of(options)
    to = options["to"]
    if {".", ".."} & set(to.split("/")) or (to.startswith("/") and to.count("/") < 2 and "{{path}}" not in to):
        raise ValueError("to must be /:FOLDER/path, /USER/path, or a path relative to the file's directory, without "
                         ". or ..")


def _describe(verb: str, options: Options, facts: Facts) -> str:
    return f"{verb} {facts['file']}" + (f" to {target_of(options['to'], facts)}" if "to" in options else "")


KINDS = {verb: Kind({"to": None, **TARGET_OPTIONS}, check_target, partial(_describe, verb), None, needs_file=True)
         for verb in ("copy", "move", "rename")}
KINDS["delete"] = Kind({}, lambda _: None, partial(_describe, "delete"), None, needs_file=True)
