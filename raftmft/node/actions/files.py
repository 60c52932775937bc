"""The actions `copy`, `move`, `rename` and `delete`. This computes the target; the state machine does the rest."""

from __future__ import annotations

import posixpath
from functools import partial

from raftmft.core.rules.actions.targets import EXISTS, OVERWRITE, WAIT
from raftmft.node.actions.base import Facts, Failed, Kind, Options, fill, is_yes

TARGET_OPTIONS = {"overwrite": "no", "exists": ""}
"""The options, besides `to`, of every action that writes a file in the cluster."""


def target_of(template: str, facts: Facts) -> str:
    """Returns the absolute path for the option `to`. Raises Failed if it would contain . or .. as a name.

    The path is relative to the file's directory unless it starts with a slash. If it ends with a slash, the file's name
    is appended. Only {{path}}, {{file}} and {{before}} can insert slashes.
    """
    names = {name: str(value).replace("/", "_") for name, value in facts.items()}
    names |= {name: facts[name] for name in ("path", "file", "before")}
    path = fill(template + "{{name}}" * template.endswith("/"), names, lambda text: text or "_")
    steps = [step for step in path.split("/") if step]
    if {".", ".."} & set(steps):
        raise Failed(f"{path} contains a name that consists only of dots; change to=", final=True)
    return posixpath.join("/" if template.startswith("/") else posixpath.dirname(facts["file"]), *steps)


def exists_of(options: Options) -> str:
    """Returns what to do if the target exists. overwrite=yes means exists=overwrite. Raises ValueError."""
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


def destination(options: Options, facts: Facts) -> str:
    """Returns the destination of an action that writes a file in the cluster, for the audit log."""
    return f"to {target_of(options['to'], facts)}"


def _describe(verb: str, options: Options, facts: Facts) -> str:
    return f"{verb} {facts['file']}" + (f" to {target_of(options['to'], facts)}" if "to" in options else "")


KINDS = {verb: Kind({"to": None, **TARGET_OPTIONS}, check_target, partial(_describe, verb), None, needs_file=True,
                    destination=destination)
         for verb in ("copy", "move", "rename")}
KINDS["delete"] = Kind({}, lambda _: None, partial(_describe, "delete"), None, needs_file=True)
