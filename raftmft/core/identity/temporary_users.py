"""The temporary users of `raftmft bench` and `raftmft drill`. Requires feature level 15.

Their traffic is a test: it starts no rule, meets no expectation, and is left out of transfer lists and reports. It is
not inspected either, because that would send test data to scanners and into quarantine folders.

They are recognized by their names (`names.is_temporary_user`). These contain a colon, which no other user's name can,
so no request that takes a name grants the exemption, and an audit record shows it even after the user is gone.
Such a user has only a home, one key and SFTP, and cannot be changed or renamed, so its files reach nobody else.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.audit.kinds import USER_ADD
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handler, Handlers
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import SELF_SERVICE_OFF, TOTP_EXEMPT, USER
from raftmft.core.identity.commands import TemporaryUserAdd
from raftmft.core.identity.managers import Managers
from raftmft.core.identity.users import Users
from raftmft.core.names import TEMPORARY_PREFIX, USER_NAME_RULE, is_temporary_user, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.protocols import SFTP
from raftmft.core.state import Refuse

_TERMS = json.dumps({"protocols": SFTP, SELF_SERVICE_OFF: True, TOTP_EXEMPT: True}, sort_keys=True)


class TemporaryUsers:
    """Applies TemporaryUserAdd."""

    def __init__(self, catalog: Catalog, users: Users, managers: Managers, audit: AuditWriter) -> None:
        self._catalog = catalog
        self._users = users
        self._managers = managers
        self._audit = audit
        self.handlers: Handlers = {TemporaryUserAdd: self._add}

    def guarded(self, handler: Handler) -> Handler:
        """Wraps the handler of a command that changes the user `name`."""

        def guard(command: Any) -> dict[str, Any]:
            check_changeable(self._catalog, command.name)
            return handler(command)

        return guard

    def _add(self, command: TemporaryUserAdd) -> dict[str, Any]:
        name = TEMPORARY_PREFIX + command.label
        if self._managers.part_of(command.actor) is not None:
            raise Refuse(Code.PERMISSION, "this needs the role operator: a manager cannot add a temporary user")
        if user_name_problem(name.replace(":", "-", 1)) is not None:
            raise Refuse(Code.BAD_NAME, USER_NAME_RULE)
        if self._catalog.has(USER, name):
            raise Refuse(Code.EXISTS, f"the user {name} exists already")
        self._users.add_bare(name)
        self._users.write(name, {"keys": [command.key]}, is_new=True)
        self._catalog.rows("INSERT INTO terms VALUES (?,?,?)", USER, name, _TERMS)
        self._audit.admin(f"{USER_ADD}{name}", actor=command.actor)
        return {"name": name}


def check_changeable(catalog: Catalog, user: str) -> None:
    """Raises Refuse(INVALID) if the user is a temporary one."""
    if is_temporary_user(user) and catalog.has(USER, user):
        raise Refuse(
            Code.INVALID,
            f"{user} is the temporary user of a benchmark or drill, and can only be removed; "
            "add another user with raftmft user add",
        )
