"""Gives an upload another name if its own is taken, without taking it past a limit or a rule (sent_names.py)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from raftmft.core.command import Handlers
from raftmft.core.fs.admission import check_name
from raftmft.core.fs.commands import BeginUpload, NoteSentName
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.permissions import writer
from raftmft.core.names import MAX_NAME_BYTES, check_path, numbered, text_of
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue, PublishValue


class Renaming:
    """Chooses and records the new names."""

    def __init__(self, state: State, namespace: Namespace, uploads: Uploads) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._sent_names = namespace.sent_names
        self.handlers: Handlers = {NoteSentName: self._note}

    def free_name(
        self, user: str, sent: bytes, numbers: Iterable[int], is_free: Callable[[bytes], bool]
    ) -> bytes | None:
        """Returns the first free name with one of the numbers, or None. Raises Refuse if no such name is allowed."""
        return next(filter(is_free, (self._numbered(user, sent, number) for number in numbers)), None)

    def _numbered(self, user: str, sent: bytes, number: int) -> bytes:
        """Puts the number where the user's name patterns allow it, and where it does not make the name temporary."""
        usual = numbered(sent, number)
        if not self._sent_names.is_on:
            return usual
        is_temporary = self._namespace.fresh.is_temporary
        for name in (usual, usual.replace(b" (%d)" % number, b"_%d" % number), b"%d_%b" % (number, sent)):
            with suppress(Refuse):
                check_name(self._namespace.profiles.of(user), name)
                if len(name) <= MAX_NAME_BYTES and (is_temporary(sent) or not is_temporary(name)):
                    return name
        raise Refuse(
            Code.PERMISSION,
            f"the name {text_of(sent)} cannot be used now; give the file another name, or try again later",
        )

    def publish_as(
        self, upload: Upload, name: bytes, sent: Iterable[bytes], publish: Callable[[], PublishValue]
    ) -> PublishValue:
        """Gives a live upload its final name, which differs if its own was taken meanwhile, and returns `publish()`.

        If the new name needs a further verdict, the upload keeps that name, so that the node inspects it under it.
        """

        def keep_name() -> None:
            db = self._state.db
            self._sent_names.put(upload.parent, name, sent)
            self._uploads.rebind([upload.id], upload.parent, name)
            if upload.base < 0:  # a resumable upload, which may have further writers
                db.execute("UPDATE resumable SET name = ? WHERE id = ?", (name, -upload.base))
                db.execute(
                    "UPDATE uploads SET name = ? WHERE file = 0 AND parent = ? AND name = ? AND base = ?",
                    (name, upload.parent, upload.name, upload.base),
                )

        self._sent_names.put(upload.parent, name, sent)
        self._uploads.rebind([upload.id], upload.parent, name)
        try:
            return publish()
        except Refuse as refusal:
            if self._sent_names.is_on and refusal.rejection.code == Code.UNINSPECTED:
                refusal.cleanup = keep_name
            raise

    def _note(self, command: NoteSentName) -> NoValue:
        check_path((command.sent,))
        user = writer(self._state, command.session).user
        check_name(self._namespace.profiles.of(user), command.sent)
        with suppress(Refuse):  # the upload itself gets that refusal, unless it only repeats a finished request
            _, resolved, _ = self._uploads.check_open(BeginUpload(command.session, command.path, exclusive=True))
            if resolved.kind is None:
                self._sent_names.put(resolved.parent, resolved.name, [command.sent])
        return {}
