"""Creates drafts, and binds each to the link that sends it.

A draft is sent whole or not at all: nothing in it may be unfinished, pending or rejected. From then on its owner cannot
change it, so the link shows every entry, even one whose name or size would elsewhere make it look unfinished.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.fs.blocks import FRAGMENT
from raftmft.core.fs.namespace import DIRECTORY, Namespace
from raftmft.core.identity.access.fields import CODE, PASSWORD, REQUEST, SHARE
from raftmft.core.identity.access.permissions import Principal, reader, writer
from raftmft.core.identity.access.private_storage import STORAGE, STORAGE_NAME, sending_at, sending_path
from raftmft.core.identity.access.views import View
from raftmft.core.links.commands import ShareLinkSend
from raftmft.core.links.records import DAY_MS, ShareLink, ShareLinkRecords, lacking_protection
from raftmft.core.links.selection import Selected
from raftmft.core.links.sendings.commands import DraftCreate, DraftProtect
from raftmft.core.names import path_text, text_of
from raftmft.core.outcome import Code
from raftmft.core.retention.trash import TrashStore
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

DRAFT_LIFETIME_MS = DAY_MS
MAX_DRAFTS_PER_USER = 100
MAX_ENTRIES = 10_000
"""Limits the files and directories of a draft, because the entry that sends it examines all of them."""
_TOO_MANY = f"at most {MAX_ENTRIES} files and folders can be sent at once; send them in parts, or as a zip file"
_BELOW = f"""WITH RECURSIVE below(id, kind, name) AS (SELECT ?, {DIRECTORY}, x'' UNION ALL
    SELECT d.inode, d.kind, d.name FROM below b CROSS JOIN dentries d ON d.parent = b.id LIMIT {MAX_ENTRIES + 2})"""
_IN_DIRECTORIES = f"SELECT t.name FROM below b CROSS JOIN {{}} t ON t.parent = b.id WHERE b.kind = {DIRECTORY}"
_VERSION = "(SELECT version FROM dentries CROSS JOIN inodes ON id = inode WHERE parent = t.parent AND name = t.name)"
_REJECTED = _IN_DIRECTORIES.format("draft_rejections") + f" AND t.at > coalesce({_VERSION}, 0)"
_UNFINISHED = " UNION ALL ".join(
    [
        _IN_DIRECTORIES.format("uploads") + " AND t.file = 0",
        _IN_DIRECTORIES.format("partials"),
        _IN_DIRECTORIES.format("resumable") + " AND NOT t.is_complete",
        _IN_DIRECTORIES.format("ftp_uploads") + f" AND t.state = '{FRAGMENT}' AND t.version = {_VERSION}",
        "SELECT b.name FROM below b CROSS JOIN uploads t ON t.file = b.id AND t.file > 0",
    ]
)


class SendingDraft(NamedTuple):
    """A sending without a link. `inode` is its directory, and `protections` are those that its link must have."""

    id: int
    inode: int
    delete_ms: int
    protections: str


class Drafts:
    """Applies DraftCreate, DraftProtect, and the part of ShareLinkSend that concerns a draft."""

    def __init__(
        self, context: Context, records: ShareLinkRecords, namespace: Namespace, trash_store: TrashStore
    ) -> None:
        self._state, self._settings, _, self._audit = context
        self._records = records
        self._namespace = namespace
        self._trash_store = trash_store
        self.handlers: Handlers = {DraftCreate: self._create, DraftProtect: self._protect}

    def of(self, uid: int, kind: str = SHARE) -> list[SendingDraft]:
        """Returns a user's drafts, oldest first."""
        return [
            SendingDraft(*row)
            for row in self._state.db.execute(
                "SELECT id, inode, delete_ms, protections FROM sendings WHERE uid = ? AND link = 0 AND kind = ? AND "
                "deleting = '' ORDER BY id",
                (uid, kind),
            )
        ]

    def unsent(self, uid: int, number: int, kind: str = SHARE) -> SendingDraft:
        """Returns a draft of the user. Raises Refuse(EXISTS) if it was sent, and Refuse(NOT_FOUND) if there is none."""
        row = self._state.db.execute(
            "SELECT link, id, inode, delete_ms, protections FROM sendings WHERE id = ? AND "
            "uid = ? AND kind = ? AND deleting = ''",
            (number, uid, kind),
        ).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"there is no draft {number}; it may have expired, so create a new one")
        if row[0]:
            raise Refuse(Code.EXISTS, f"draft {number} was already sent as link {row[0]}")
        return SendingDraft(*row[1:])

    def activity(self, directory: int) -> tuple[int, bool]:
        """Returns the time in ms of a draft's last change, and whether an upload to it is unfinished or pending."""
        changed_s, is_busy = self._state.db.execute(
            f"{_BELOW} SELECT max(ctime), EXISTS ({_UNFINISHED} UNION ALL {_IN_DIRECTORIES.format('held')}) "
            "FROM below CROSS JOIN inodes USING (id)",
            (directory,),
        ).fetchone()
        return 1000 * (changed_s or 0), bool(is_busy)

    def check_space(self, session: int, size: int, files: int) -> None:
        """Raises Refuse unless the session's user can upload this much more to a draft."""
        owner = writer(self._state, session)
        if files > MAX_ENTRIES:
            raise Refuse(Code.INVALID, _TOO_MANY)
        self._namespace.quota(owner, owner.uid, for_draft=True).check(size, files)

    def sent_by(self, command: ShareLinkSend) -> SendingDraft | None:
        """Returns the complete draft that a command sends, or None if its path is not that of one. Raises Refuse."""
        if command.path[:-1] != STORAGE or command.names or self._settings.level < RELEASE_0_5:
            return None
        owner = reader(self._state, command.session)
        if not self._namespace.view(owner.user).is_private(command.path):
            return None
        draft = self.unsent(owner.uid, sending_at(command.path), command.kind)
        if lacking := lacking_protection(draft.protections.split(), bool(command.password_hash), bool(command.emails)):
            raise Refuse(
                Code.INVALID,
                f"draft {draft.id} was prepared with {lacking}; repeat that here, or check the draft again without it",
            )
        if command.kind == SHARE:
            self._check_complete(draft)
        return draft

    def bind(self, draft: SendingDraft, link: ShareLink) -> None:
        """Makes a draft the content of a new link."""
        db = self._state.db
        db.execute("UPDATE sendings SET link = ?, delete_ms = ? WHERE id = ?", (link.id, link.expires_ms, draft.id))

    def entries(self, directory: int) -> list[Selected]:
        """Returns the entries of a sending's directory."""
        return [
            Selected(*row)
            for row in self._state.db.execute(
                "SELECT name, id, version FROM dentries CROSS JOIN inodes ON id = inode WHERE parent = ? ORDER BY name",
                (directory,),
            )
        ]

    def _check_complete(self, draft: SendingDraft) -> None:
        def first(query: str) -> Any:
            return self._state.db.execute(f"{_BELOW} {query}", (draft.inode,)).fetchone()[0]

        if (entries := first("SELECT count(*) - 1 FROM below")) > MAX_ENTRIES:
            raise Refuse(Code.INVALID, _TOO_MANY)
        if name := first(f"SELECT min(name) FROM ({_UNFINISHED})"):
            raise Refuse(Code.CONFLICT, f"the upload of {text_of(name)} is not finished; finish or cancel it first")
        if name := first(f"SELECT min(name) FROM ({_IN_DIRECTORIES.format('held')})"):
            raise Refuse(Code.BUSY, f"{text_of(name)} is still being inspected; try again in a moment")
        if name := first(f"SELECT min(name) FROM ({_REJECTED})"):
            raise Refuse(
                Code.REFUSED, f"{text_of(name)} did not pass inspection; replace it or remove it from the draft"
            )
        if not entries:
            raise Refuse(Code.CONFLICT, "the draft is empty; upload the files first")

    def _create(self, command: DraftCreate) -> dict[str, Any]:
        state = self._state
        namespace = self._namespace
        owner = writer(self._state, command.session)
        if command.kind not in self._records.kinds_of(owner.user):
            raise Refuse(
                Code.PERMISSION,
                f"you are not allowed to create {clipped(command.kind, 16)} links; ask an administrator",
            )
        if len(self.of(owner.uid, command.kind)) >= MAX_DRAFTS_PER_USER:
            advice = "try again tomorrow" if command.kind == REQUEST else "send or delete some first"
            raise Refuse(Code.LIMIT, f"a user can have at most {MAX_DRAFTS_PER_USER} drafts; {advice}")
        view = namespace.view(owner.user)
        path = sending_path(state.index)
        delete_ms = state.now_ms + DRAFT_LIFETIME_MS
        if not view.hidden:
            self._check_name_is_free(owner, view)
        namespace.directories.check(owner.uid, 1 if view.hidden else 2)
        inode = self._trash_store.make_directories(view, path, owner.uid)
        state.db.execute(
            "INSERT INTO sendings (id, uid, kind, inode, link, delete_ms) VALUES (?,?,?,?,0,?)",
            (state.index, owner.uid, command.kind, inode, delete_ms),
        )
        self._audit.record("mkdir", user=owner.user, path=path_text(path), member=owner.member, session=owner.session)
        if not view.hidden:  # last, so that no view with the mount is cached if the entry is rolled back
            state.db.execute("INSERT INTO sending_owners VALUES (?)", (owner.uid,))
            namespace.profiles.forget(owner.user)
        return {"id": state.index, "delete_ms": delete_ms}

    def _protect(self, command: DraftProtect) -> dict[str, Any]:
        draft = self.unsent(writer(self._state, command.session).uid, command.draft)
        protections = [PASSWORD] * command.needs_password + [CODE] * command.needs_code
        self._state.db.execute("UPDATE sendings SET protections = ? WHERE id = ?", (" ".join(protections), draft.id))
        return {}

    def _check_name_is_free(self, owner: Principal, view: View) -> None:
        """The mount must not hide an entry, and the storage must not adopt one."""
        namespace = self._namespace
        root = namespace.mount_chain(view.mounts[()])[-1]
        if STORAGE_NAME in view.ways.get((), ()) or namespace.lookup(root, STORAGE_NAME):
            taken = path_text(STORAGE)
        elif namespace.lookup(view.home, STORAGE_NAME):
            taken = f"{path_text(STORAGE)} in the home of {owner.user}"
        else:
            return
        raise Refuse(Code.CONFLICT, f"{taken} exists, and sending needs that name; rename it, or ask an administrator")
