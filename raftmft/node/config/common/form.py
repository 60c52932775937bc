"""What the control panel needs to know about a field besides its type. server/panel/forms.py collects it."""

from __future__ import annotations

from raftmft.immutable import immutable


@immutable
class Form:
    """An annotation of a field or value type. If a field has several, each attribute has the last value that is set.

    A field without one gets a control for its JSON type, and the command option that is spelled like its name.

    - `control`: size, duration, period, trash, time, picker, choices, rights, file, keys, group_map or template.
    - `of`: the kind of names that a picker offers. `choices`: the values that the control offers.
    - `option`: the command's option, with {} for the value. `otherwise` is the option that clears the field, and
      `emptied` is the value of `option` that does so.
    - `advanced`: the field is folded away at first. `hidden`: it is not edited in the resource's form.
    """

    control: str = ""
    of: str = ""
    choices: tuple[str, ...] = ()
    option: str = ""
    otherwise: str = ""
    emptied: str = ""
    required: bool = False
    advanced: bool = False
    hidden: bool = False


ADVANCED = Form(advanced=True)
HIDDEN = Form(hidden=True)
REQUIRED = Form(required=True)


def picker(of: str, option: str = "") -> Form:
    """A reference to existing users, groups, folders or other names."""
    return Form("picker", of, option=option, emptied="none")
