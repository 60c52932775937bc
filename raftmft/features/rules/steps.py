"""Actions in structured form, as the API gives and takes them besides their lines.

A *step* is {"kind": name, "options": {option: text}}. Its values are always literal: neither @FILE nor HIDDEN has a
meaning. A response omits secret options and names them in "secrets". To keep them, a request names them there too, with
the number of the stored action (from 1) in "stored". As with lines, that works only if the action is unchanged.
Failure actions are numbered after the other actions.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from raftmft.core.rules.store import all_actions
from raftmft.features.rules.actions.base import Invalid
from raftmft.features.rules.model import KINDS, Action
from raftmft.features.rules.specs import HIDDEN, Spec, Wanted, lacks_secrets
from raftmft.text.display import clipped

SHAPE = {"kind": str, "options": None, "secrets": [str], "stored": int, "lacks_secrets": bool}


def shown(spec: Spec) -> dict[str, list[dict[str, Any]]]:
    """Returns the steps of a stored rule. A request that contains them unchanged keeps the actions as they are."""
    actions = [Action.parse(stored["line"]) for stored in all_actions(spec)]
    every = [
        {
            "kind": action.name,
            "options": {option: value for option, value in action.given.items() if option not in action.secrets},
            "secrets": list(action.secrets),
            "stored": number,
            "lacks_secrets": lacks_secrets(stored),
        }
        for number, (action, stored) in enumerate(zip(actions, all_actions(spec), strict=True), 1)
    ]
    return {"steps": every[: len(spec["actions"])], "failure_steps": every[len(spec["actions"]) :]}


def wanted(step: Mapping[str, Any], stored_actions: Sequence[Spec]) -> Wanted:
    """Reads one step of a request. `stored_actions` are those of the rule as it is now. Raises ValueError."""
    name = step.get("kind")
    options = step.get("options", {})
    kept = step.get("secrets", [])
    number = step.get("stored", 0)
    if (
        step.keys() - SHAPE.keys()
        or not isinstance(name, str)
        or type(number) is not int
        or not isinstance(options, dict)
        or not isinstance(kept, list)
        or not all(isinstance(text, str) for text in (*options.values(), *kept))
    ):
        raise ValueError('a step must be like {"kind": "move", "options": {"to": "/:done/"}}, with strings as values')
    if name not in KINDS:
        raise ValueError(f"there is no action '{clipped(name, 32)}'; the actions are {', '.join(KINDS)}")
    if wrong := [option for option in kept if option not in KINDS[name].secrets or option in options]:
        raise ValueError(
            f"{name}: secrets may name only secret options that are not given, not '{clipped(wrong[0], 32)}'"
        )
    action = Action(name, {**options, **dict.fromkeys(kept, HIDDEN)})
    action.options()
    source = stored_actions[number - 1] if 0 < number <= len(stored_actions) else None
    is_unchanged = source is not None and Action.parse(source["line"]) == action and len(kept) == len(action.secrets)
    if kept and not is_unchanged:
        raise Invalid(
            f"{name}: enter {', '.join(kept)} again, because a stored secret is kept only while its action "
            "is unchanged",
            kept[0],
        )
    return Wanted(action, dict.fromkeys(kept), source if is_unchanged else None)


def option_at_fault(name: str, error: ValueError) -> str:
    """Returns the option that an error names, or the only option of the kind of action, or "" if neither applies."""
    if isinstance(error, Invalid) and error.field:
        return error.field
    own = list(KINDS[name].options) if name in KINDS else []
    return own[0] if len(own) == 1 else ""


def command_line(action: Action) -> str:
    """Returns the value of --do for an action, with @FILE for each secret and each text that needs a file."""
    return " ".join(
        [
            action.name,
            *(
                f"{option}=@FILE"
                if option in action.secrets or value.startswith("@") or "\n" in value
                else f"{option}={_quoted(value)}"
                for option, value in action.given.items()
            ),
        ]
    )


def _quoted(value: str) -> str:
    """Uses double quotes, and only if necessary, because the whole line is put in single quotes for the shell."""
    return '"' + re.sub(r'["\\]', r"\\\g<0>", value) + '"' if re.search(r"""[\s"'\\]""", value) else value
