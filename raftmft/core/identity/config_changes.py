"""Applies changes to users, groups, folders, LDAP directories and options atomically, and audits each change."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.tree_removal import TreeRemoval
from raftmft.core.identity import accepted_certificates, confirmed_grants
from raftmft.core.identity.access.catalog import COLUMNS
from raftmft.core.identity.access.fields import (
    CERTIFICATES,
    DEFAULTS,
    DIRECTORY,
    FOLDER,
    GRANT,
    GROUP,
    LISTED_ONLY,
    MAX_TEXT,
    OPTION,
    SECTIONS,
    SUBDIRECTORY,
    TOTP_EXEMPT,
    TOTP_REQUIRED,
    TRASH,
    USER,
    Change,
    Fields,
    check,
    needs_level_7,
    told,
)
from raftmft.core.identity.access.past_views import PastViews
from raftmft.core.identity.commands import Arrange, PasswordChange
from raftmft.core.identity.import_records import IMPORT, apply_import
from raftmft.core.identity.managers import Managers
from raftmft.core.identity.staging import Staging
from raftmft.core.identity.temporary_users import check_changeable
from raftmft.core.identity.users import Users
from raftmft.core.identity.withdrawals import ENABLED, FROM_FILE, Author
from raftmft.core.levels import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, SAFE_TRASH, not_yet
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.option_store import Options
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.default_trash import DefaultTrash
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, counted

MAX_COUNTED = 10_000
NAMES_PER_KEPT_FILE = 10
"""Putting a file into the trash takes about as long as deleting this many names."""
_OF_ACCOUNT = {*COLUMNS, "keys"}


class ConfigChanges:
    """Applies Arrange and PasswordChange. Changes of options are passed to `set_option`, the ConfigSet handler."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        users: Users,
        managers: Managers,
        staging: Staging,
        removal: TreeRemoval,
        options: Options,
        set_option: Callable[[ConfigSet], dict[str, Any]],
        audit: AuditWriter,
        default_trash: DefaultTrash,
    ) -> None:
        self._options = options
        self._default_trash = default_trash
        self._state = state
        self._namespace = namespace
        self._users = users
        self._managers = managers
        self._staging = staging
        self._set_option = set_option
        self._audit = audit
        self._catalog = namespace.profiles.catalog
        self._past_views = PastViews(namespace.profiles)
        self._removal = removal
        self._ended: list[int] = []
        self.sign_out_unenrolled: Callable[[str, str], list[int]] = lambda kind, name: []
        """Signs out a user, a group or (for OPTION) all users, if they must enroll. Returns the ended sessions."""
        self.create_directories: Callable[[Sequence[Change]], None] = lambda changes: None
        """Creates the subdirectories that changes have granted."""
        self.handlers: Handlers = {Arrange: self.arrange, PasswordChange: self.change_password}

    def arrange(self, command: Arrange) -> dict[str, Any]:
        """Applies the command's changes. If there are several, a rejection names the change that caused it."""
        return {"sessions": self.apply(self._staging.take(command), command.actor)}

    def apply(self, changes: Sequence[Change], actor: str, *, named: bool = False) -> list[int]:
        """Applies changes and returns the sessions that ended. With `named`, a rejection always names its change."""
        changes = confirmed_grants.without_assumptions(self._catalog, changes)
        part = self._managers.part_of(actor)
        self._ended = []
        for change in changes:
            try:
                if part is not None:
                    self._managers.check(part, change)
                self._apply_recorded(change, actor)
            except Refuse as refusal:
                about = f"{clipped(f'{change.kind} {change.name}')}: " if named or len(changes) > 1 else ""
                raise type(refusal)(refusal.rejection.code, f"{about}{refusal}") from None
            finally:
                # A later change may fail, and undo this one after its profile was read again.
                is_one_user = change.kind == USER and len(changes) == 1
                self._namespace.profiles.forget(change.name if is_one_user else None)
        self.create_directories(changes)
        return self._ended

    def names_removed(self, change: Change) -> int:
        """Returns about how much work the removal of a user or folder is, as a number of deleted names."""
        if change.kind not in (USER, FOLDER) or not self._catalog.has(change.kind, change.name):
            return 0
        tree = self._namespace.tree_of(self._root(change.kind, change.name))
        policy = self._namespace.gate.policies.get(tree)
        files = self._catalog.stored(change.kind, change.name)[0]
        directories = self._namespace.directories.count(tree)
        if policy is None:
            return files + directories
        if self._catalog.level >= RELEASE_0_7:
            return files * NAMES_PER_KEPT_FILE + directories
        return files + directories + policy.kept_files

    def empty(self, change: Change, actor: str) -> tuple[bool, list[int]]:
        """Runs one step of emptying the tree that `change` will remove, after the same checks as for the removal.

        The first step revokes all access. Returns whether the tree is empty, and the sessions that ended.
        """
        _, kind, name, fields = change
        if (part := self._managers.part_of(actor)) is not None:
            self._managers.check(part, change)
        self._catalog.require(kind, name)
        self._check_empty(kind, name, bool(fields.get("force")))
        root = self._root(kind, name)
        sessions = []
        self._namespace.removed_trees.check_removal(root)
        if kind == USER:
            sessions = self._users.write(name, {"enabled": False}, is_new=False)
        else:
            self._state.db.execute("DELETE FROM grants WHERE folder = ?", (name,))
        self._namespace.profiles.forget()
        # Each step is audited, because a concurrent change can stop the removal before its final record is written.
        files = self._catalog.stored(kind, name)[0]
        is_empty = self._removal.step(root)
        self._audit.admin(
            f"{kind} remove {name} in progress: access is revoked, {self._catalog.stored(kind, name)[0]} "
            f"of {counted(files, 'file')} are left",
            actor=actor,
        )
        return is_empty, sessions

    def change_password(self, command: PasswordChange) -> dict[str, Any]:
        """Sets the password that a user chose at login. If two logins do so concurrently, the second is rejected."""
        user = self._users.get(command.user)
        if user is None or user.credential != command.credential:
            raise Refuse(Code.STALE_CREDENTIAL, "the user's password or keys changed meanwhile; log in again")
        self.set_own(user.name, {"password_hash": command.password_hash, "must_change_password": False})
        self._audit.record(
            "admin",
            user=user.name,
            target=f"user set {user.name}: password, at login",
            address=clipped(command.address),
        )
        return {"credential": user.credential + 1}

    def set_own(self, name: str, fields: Fields) -> list[int]:
        """Sets fields on a user's own behalf, and returns the sessions that ended. The caller audits the change."""
        self._ended = []
        with self._users.withdrawals.recording(name, Author.OWNER):
            self._set(USER, name, fields)
        self._namespace.profiles.forget(name)
        return self._ended

    def _check_unchanged(self, key: str, fields: Fields) -> None:
        """A new value that was derived from the old one gives that as `expected`, so that no other change is lost."""
        if "expected" in fields and self._catalog.level >= PULL_JOBS:
            row = self._options.row(key)
            if row is not None and row.value != fields["expected"]:
                raise Refuse(Code.CONFLICT, f"{key} was changed at the same time; nothing was done, so try again")

    def _apply_recorded(self, change: Change, actor: str) -> None:
        """Applies a change, and records the access that it withdraws."""
        verb, kind, name, fields = change
        may_withdraw = kind == USER and verb in ("add", "set", IMPORT, *accepted_certificates.VERBS)
        if not may_withdraw or self._catalog.level < RELEASE_0_7:
            self._apply_change(change, actor)
            return
        author = Author.FILE if verb == IMPORT or FROM_FILE in fields else Author.ADMINISTRATOR
        fields = {field: value for field, value in fields.items() if field != FROM_FILE}
        with self._users.withdrawals.recording(name, author):
            self._apply_change(change._replace(fields=fields), actor)
        if author == Author.ADMINISTRATOR and fields.get("enabled") is False:  # also if it was disabled already
            self._users.withdrawals.note(name, ENABLED)

    def _apply_change(self, change: Change, actor: str) -> None:
        verb, kind, name, fields = change
        if kind == OPTION:
            self._check_unchanged(name, fields)
            command = ConfigSet(name, str(fields.get("value", "")), actor)
            value = self._set_option(command)
            self._state.note_nested(command, value)
            self._ended += value.get("sessions", [])
            if not value.get("done", True):
                raise Refuse(Code.PERMISSION, f"this takes two keepers; have both run raftmft config set {name} VALUE")
            return
        if kind not in SECTIONS:
            raise Refuse(Code.INVALID, "nothing is of this kind")
        if kind == USER and verb != "remove":
            check_changeable(self._catalog, name)
        if verb == IMPORT and self._catalog.level >= RELEASE_0_5:
            apply_import(self._catalog, change, lambda inner: self._apply_change(inner, actor))
            if fields.keys() == {"record"}:
                self._audit.admin(f"{kind} import {clipped(name)}: recorded without a change", actor=actor)
            return
        if verb == "add":
            self._add(kind, name)
        else:
            self._catalog.require(kind, name)
        if verb == "remove":
            self._remove(kind, name, bool(fields.get("force")), actor)
            if kind == USER and FROM_FILE not in fields:
                self._users.withdrawals.removed(name)
            return
        clears_certificates = fields.get(CERTIFICATES) == "" and self._catalog.terms(kind, name).get(CERTIFICATES)
        if clears_certificates and self._catalog.level >= RELEASE_0_7:
            fields = {LISTED_ONLY: True} | fields  # otherwise the revoked certificate's common name would count
        if verb == confirmed_grants.CONFIRM and self._catalog.level >= RELEASE_0_7:
            confirmed_grants.mark(self._catalog, kind, name, fields)
        else:
            self._set(kind, name, fields if verb in ("add", "set") else self._edited(change), is_new=verb == "add")
        words = "; ".join([f"{field}={told(field, value)}" for field, value in fields.items()])
        self._audit.admin(clipped(f"{kind} {verb} {name}{words and ': '}{words}", MAX_TEXT), actor=actor)

    def _add(self, kind: str, name: str) -> None:
        if user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"a {kind} name has {NAME_RULE}")
        if self._catalog.has(kind, name):
            raise Refuse(Code.EXISTS, f"the {kind} {name} exists already")
        if kind == USER:
            self._users.add_bare(name)
        elif kind == FOLDER:
            self._state.db.execute(
                "INSERT INTO folders VALUES (?,?,0,0,0)", (self._namespace.add_root(is_home=False), name)
            )

    def _edited(self, change: Change) -> Fields:
        """Returns the list of groups, grants or certificates that results from adding or removing one of them."""
        verb, kind, name, fields = change
        if verb in accepted_certificates.VERBS and self._catalog.level >= RELEASE_0_5:
            return accepted_certificates.edited(self._catalog.terms(kind, name), verb, str(fields.get("certificate")))
        if verb in ("join", "leave"):
            group = str(fields.get("group"))
            groups = self._catalog.groups_of(name)
            self._catalog.require(GROUP, group)
            if verb == "leave" and group not in groups:
                raise Refuse(Code.NOT_FOUND, f"{name} is not in the group {group}; see raftmft group show")
            return {"groups": [one for one in groups if one != group] + [group] * (verb == "join")}
        if verb not in ("grant", "revoke"):
            raise Refuse(Code.INVALID, "there is no such change")
        grants = self._catalog.grants(kind, name)
        others = [grant for grant in grants if any(fields.get(key, grant[key]) != grant[key] for key in GRANT[:3])]
        if verb == "revoke" and others == grants:
            raise Refuse(Code.NOT_FOUND, f"the {kind} {name} has no such grant; see raftmft folder show")
        if verb == "revoke":
            return {"grants": others}
        # A grant that only changes rights must not widen the mount to the whole folder.
        for grant in grants:
            if SUBDIRECTORY in grant and (grant["folder"], grant["at"]) == (fields.get("folder"), fields.get("at")):
                fields = {SUBDIRECTORY: grant[SUBDIRECTORY]} | fields
        return {"grants": [*others, fields]}

    def _set(self, kind: str, name: str, fields: Fields, *, is_new: bool = False) -> None:
        db = self._state.db
        rest = dict(fields)
        if kind != DIRECTORY:
            check(kind, fields, self._catalog.level)
            if self._catalog.level < SAFE_TRASH and needs_level_7(fields):
                raise Refuse(Code.CONFLICT, not_yet(SAFE_TRASH, self._catalog.level))
            if "groups" in rest:
                self._set_groups(name, rest.pop("groups"))
            if "grants" in rest:
                self._set_grants(kind, name, rest.pop("grants"))
        if kind == USER:
            self._ended += self._users.write(name, fields, is_new=is_new)
            rest = {field: value for field, value in rest.items() if field not in _OF_ACCOUNT}
        if rest or kind != USER:
            terms = rest if is_new else self._catalog.terms(kind, name) | rest
            non_default = {field: value for field, value in terms.items() if value != DEFAULTS[kind].get(field)}
            db.execute(
                "INSERT OR REPLACE INTO terms VALUES (?,?,?)", (kind, name, json.dumps(non_default, sort_keys=True))
            )
        if kind == GROUP:
            self._managers.index(name)
        self._apply_defaults(kind, name, fields, is_new=is_new)

    def _apply_defaults(self, kind: str, name: str, fields: Fields, *, is_new: bool) -> None:
        """Enforces the trash and the second factor that apply now that these fields are set."""
        if kind == GROUP and TRASH in fields and (fields[TRASH] or not is_new):
            self._default_trash.begin_pass()
        elif kind in (USER, FOLDER) and (is_new or "groups" in fields):
            self._default_trash.update(kind, name)
        may_require_factor = kind in (USER, GROUP) and (
            "groups" in fields or fields.get(TOTP_REQUIRED) or fields.get(TOTP_EXEMPT) is False
        )
        if may_require_factor and not is_new and self._catalog.level >= RELEASE_0_4:
            self._ended += self.sign_out_unenrolled(kind, name)

    def _set_groups(self, user: str, groups: list[str]) -> None:
        self._past_views.keep_groups(USER, user, self._state.index)
        self._state.db.execute("DELETE FROM memberships WHERE user = ?", (user,))
        for group in groups:
            self._catalog.require(GROUP, group)
            self._state.db.execute("INSERT OR IGNORE INTO memberships VALUES (?,?)", (user, group))

    def _set_grants(self, kind: str, name: str, grants: list[Fields]) -> None:
        confirmed = confirmed_grants.confirmed(self._catalog, kind, name)
        self._past_views.keep_grants(kind, name, self._state.index)
        self._state.db.execute("DELETE FROM grants WHERE kind = ? AND name = ?", (kind, name))
        for grant in grants:
            self._catalog.require(FOLDER, grant["folder"])
            columns = [column for column in (*GRANT, SUBDIRECTORY) if column in grant]
            self._state.db.execute(
                f"INSERT INTO grants (kind, name, {', '.join(columns)}) VALUES (?,?{',?' * len(columns)})",
                (kind, name, *map(grant.get, columns)),
            )
            if grant in confirmed:
                confirmed_grants.mark(self._catalog, kind, name, grant)

    def _root(self, kind: str, name: str) -> int:
        query = "SELECT home FROM users WHERE name = ?" if kind == USER else "SELECT id FROM folders WHERE name = ?"
        return int(self._state.db.execute(query, (name,)).fetchone()[0])

    def _check_empty(self, kind: str, name: str, force: bool) -> None:
        if kind in (USER, FOLDER) and not force:
            tree = self._namespace.tree_of(self._root(kind, name))
            if files := self._catalog.stored(kind, name)[0]:
                raise Refuse(Code.CONFLICT, not_empty(kind, name, files))
            gate = self._namespace.gate
            what = "restorable file" if gate.policies.is_level_13 else "recently expired file"
            limit = MAX_COUNTED if gate.policies.is_level_13 else -1
            if files := self._namespace.removed_trees.restorable_count(tree, limit):
                raise Refuse(Code.CONFLICT, not_empty(kind, name, files, what, may_be_more=files == limit))

    def _remove(self, kind: str, name: str, force: bool, actor: str) -> None:
        db = self._state.db
        self._check_empty(kind, name, force)
        if kind == USER:
            self._ended += self._users.remove(name, actor)["sessions"]
            return
        if kind == FOLDER:
            self._removal.remove(self._root(kind, name))
            db.execute("DELETE FROM grants WHERE folder = ?", (name,))
            db.execute("DELETE FROM folders WHERE name = ?", (name,))
        if kind == GROUP:
            self._past_views.keep_groups(GROUP, name, self._state.index)
            self._past_views.keep_grants(GROUP, name, self._state.index)
            db.execute("DELETE FROM memberships WHERE of_group = ?", (name,))
        terms = self._catalog.terms(kind, name)
        for table in ("grants", "terms"):
            db.execute(f"DELETE FROM {table} WHERE kind = ? AND name = ?", (kind, name))
        if kind == GROUP:
            self._managers.index(name)
            if terms.get(TRASH):
                self._default_trash.begin_pass()
            if terms.get(TOTP_EXEMPT):
                self._ended += self.sign_out_unenrolled(OPTION, "")
        self._audit.admin(f"{kind} remove {name}", actor=actor)


def not_empty(kind: str, name: str, files: int, noun: str = "file", *, may_be_more: bool = False) -> str:
    """Returns the error message for a removal that would also delete files."""
    amount = f"{'at least ' if may_be_more else ''}{counted(files, noun)}"
    return (
        f"the {kind} {name} has {amount}; to remove it all the same: raftmft {kind} remove "
        f"{name}{' --force' if kind == FOLDER else ''}"
    )
