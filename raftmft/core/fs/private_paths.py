"""Restricts changes in private storage (identity/access/private_storage.py) beyond what rights can express.

Content enters only by an upload: the owner's to a draft, or a visitor's to a request. A file that was moved or linked
there would be deleted with the sending, although its owner may have no other copy.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5
from raftmft.core.fs.namespace import Namespace, Resolved
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.identity.access.private_storage import DRAFT_RIGHTS, STORAGE, STORAGE_NAME
from raftmft.core.names import text_of
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse


def is_private(resolved: Resolved) -> bool:
    """Returns whether a path that was resolved in a user's view is in private storage."""
    return resolved.rule.mount.at == STORAGE and not resolved.rule.mount.folder


def check_target(namespace: Namespace, who: Principal, target: Resolved, *, is_outside_content: bool = False) -> None:
    """Raises Refuse(PERMISSION) unless a session may write to a path, as far as private storage is concerned."""
    if is_private(target):
        if is_outside_content:
            raise Refuse(Code.PERMISSION, "nothing can be moved or linked into a sending; upload or copy the file")
        if target.rights != DRAFT_RIGHTS and not who.is_visitor:
            raise Refuse(Code.PERMISSION, "only a draft that has not been sent can be changed; create a new draft")
    elif (
        target.name == STORAGE_NAME
        and target.kind is None
        and target.rule.mount.folder
        and namespace.profiles.catalog.level >= RELEASE_0_5
    ):
        # Another user may have this directory at "/". Their storage would hide the entry, or could not be created.
        raise Refuse(Code.PERMISSION, f"the name {text_of(STORAGE_NAME)} is reserved; choose another name")


def check_removable(resolved: Resolved) -> None:
    """Raises Refuse(PERMISSION) for the directory of a sending."""
    if is_private(resolved) and resolved.path == resolved.rule.path:
        raise Refuse(Code.PERMISSION, "the directory of a sending cannot be moved or removed; select the files in it")
