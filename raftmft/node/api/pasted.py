"""Refuses a file name that an administrator has typed into the panel in place of a secret."""

from __future__ import annotations

import re

from raftmft.node.api.operations import Call
from raftmft.node.runtime.errors import BadRequest

_FILE_REFERENCE = re.compile(r"@(env:\w+|[\w~.-]*[./][\w./-]+)")


def refuse_file_reference(call: Call, field: str, command: str) -> None:
    """Raises BadRequest if the request comes from the panel and `field` has a value like @ldap.secret.

    The field does not support the @FILE notation of rules, and a real password may begin with @. Therefore only a value
    that looks like a path is refused, and only in the panel. `command` accepts any secret.
    """
    if call.caller.ticket and _FILE_REFERENCE.fullmatch(call.body.get(field, "").strip()):
        raise BadRequest(
            f"{field} looks like @FILE, but the panel reads no files; enter the secret itself, or use {command}"
        )
