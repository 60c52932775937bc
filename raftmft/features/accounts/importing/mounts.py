"""Translates SFTPGo's homes, virtual folders and permissions into folders and grants.

In SFTPGo a permission belongs to a path of the user's view and applies to every folder mounted below it. Here each
grant belongs to one mount. A home belongs to one user and has all rights or is read-only, so any other home becomes a
folder that is mounted at "/".

A mount that cannot be carried over is withheld: it is mounted without rights. Omitting it would uncover what it hid in
the enclosing mount, and uploads would silently go there.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Collection, Container
from pathlib import PurePosixPath

from raftmft.features.accounts.importing import schema
from raftmft.features.accounts.importing.dump import EffectiveUser
from raftmft.features.accounts.importing.findings import Account, Fields, Findings, note_of
from raftmft.features.accounts.importing.placeholders import PLACEHOLDER, USERNAME, UnresolvedPath, filled
from raftmft.immutable import immutable
from raftmft.node.config.common.spelling import new_name, tidy_path
from raftmft.text.display import clipped

_NEEDS = {
    "list": {"list"},
    "read": {"download"},
    "write": {"upload"},
    "overwrite": {"overwrite"},
    "rename": {"rename_files", "rename_dirs"},
    "delete": {"delete_files", "delete_dirs"},
    "mkdir": {"create_dirs"},
    "attributes": {"chmod", "chtimes"},
}
"""Each right, and the permissions that it requires."""
_ALL = ",".join(_NEEDS)
_READ_ONLY = "list,read"
_NONE = "none"
_KNOWN = {"*", "rename", "delete", "chown", "copy", "create_symlinks"}.union(*_NEEDS.values())
_QUOTAS = {"quota_size": "quota_bytes", "quota_files": "max_files"}
_ON_DISK = (0, 4)
"""The providers of plain and encrypted local files."""
IN_USERS_QUOTA = -1
OUR_PLACEHOLDER = "{user}"


@immutable
class MountTarget:
    """What is mounted at a path. `is_shared`: it may contain the files of other users."""

    folder: str
    subdirectory: str = "/"
    is_shared: bool = True
    is_withheld: bool = False


@immutable
class Area:
    """The rights that a user has from a path downward, and whether other users' files may be there."""

    rights: frozenset[str]
    is_shared: bool


class Mounts:
    """Creates the grants of the users of one dump, and the folders that they need."""

    def __init__(self, found: Findings, folders: dict[str, Fields], users: Collection[EffectiveUser]) -> None:
        self._found = found
        self._folders = folders
        self._homes = Counter(_place(user.fields, "home_dir") for user in users)
        self._names = {place: name for name, folder in folders.items() if (place := _place(folder, "mapped_path"))}
        self._made: dict[str, tuple[str, ...]] = {}
        self._quotas: dict[tuple[str, str], set[int]] = {}
        self._subpaths: dict[str, set[str]] = {}
        for user in users:
            for mount in user.mounts.values():
                self._subpaths.setdefault(mount["name"], set()).update(mount["exposed_subpaths"] or [mount["subpath"]])
        for name, folder in folders.items():
            if not _placeholders(folder):
                found.folders[new_name("folder", name)] = {"note": note_of(folder["description"])}

    def give(self, account: Account, user: EffectiveUser) -> dict[str, Area]:
        """Sets the account's grants and quotas, and returns its areas by path. Raises ValueError."""
        fields = user.fields
        rights = _rights(account, user.permissions)
        mounts: dict[str, MountTarget] = {}
        for at, mount in sorted(user.mounts.items(), reverse=True):  # a mount takes precedence over an outer one's list
            mounts = self._targets(account, user, at, mount) | mounts
        account.fields["read_only"] = set(rights.values()) == {_READ_ONLY}
        at_home = {words for path, words in rights.items() if closest(path, mounts) == "/"}
        place = _place(fields, "home_dir")
        is_shared = place is not None and (self._homes[place] > 1 or place in self._names)
        if "/" not in mounts and (is_shared or not (at_home == {_ALL} or account.fields["read_only"])):
            mounts["/"] = MountTarget(self._home(account, fields, place), is_shared=is_shared)
        else:
            account.fields.update({ours: max(fields[theirs], 0) for theirs, ours in _QUOTAS.items()})
        if place is None and fields["filesystem"]["provider"]:
            account.remark("the home was on external storage; here it is stored in the cluster and is not shared")
        areas = {}
        account.fields["grants"] = []
        for path in sorted({*rights, *mounts}):
            at = closest(path, mounts)
            target = mounts.get(at)
            words = _NONE if target and target.is_withheld else rights[closest(path, rights)]
            areas[path] = Area(frozenset(words.split(",")) - {_NONE}, target is not None and target.is_shared)
            if target is not None and (path == at or not target.is_withheld):
                account.fields["grants"].append(_grant(target, at, path, words))
        return areas

    def finish(self) -> None:
        """Sets the quota of each folder, once all users are known."""
        for (name, field), quotas in self._quotas.items():
            if quotas != {0}:
                self._found.folders[name][field] = min(quotas - {0})
            if len(quotas) > 1:
                self._found.remarks.append(
                    f"the users of the folder {name} had different quotas; the smallest is used as its {field}"
                )
        places = {place for place in (*self._homes, *self._names) if place is not None}
        for outer in sorted({parent for place in places for parent in place.parents} & places):
            self._found.remarks.append(
                f"other homes or folders were inside {clipped(str(outer))}; here they are "
                "separate, and only a folder can be shared: see raftmft folder grant"
            )

    def _home(self, account: Account, fields: Fields, place: PurePosixPath | None) -> str:
        name = self._names.get(place) if place else None
        if name is None:
            name = self._make(f"home-{account.name}", ())
            if place is not None:
                self._names[place] = name
        self._use(account, name, fields)
        return name

    def _targets(self, account: Account, user: EffectiveUser, at: str, mount: Fields) -> dict[str, MountTarget]:
        """Returns what one entry of virtual_folders mounts, by path."""
        folder = self._folders.get(mount["name"], mount)
        try:
            name = self._folder(user, mount, folder)
        except UnresolvedPath as error:
            account.hold("placeholders", f"the folder {clipped(mount['name'], 64)} is left out, because {error}")
            return {}
        self._use(account, name, mount)
        if any(mount[key] == IN_USERS_QUOTA and user.fields[key] > 0 for key in _QUOTAS):
            account.hold(
                "joint-quota",
                f"the folder {name} counted toward the user's quota, but here each folder has its own quota",
            )
        unknown = schema.unknown_fields(mount, schema.MOUNT)
        if folder is not mount:
            unknown |= schema.unknown_fields(folder, schema.FOLDER)
        if folder["filesystem"]["provider"] not in schema.PROVIDERS:
            unknown["provider"] = "filesystem.provider"
        if blocking := sorted(key for key in unknown if key.casefold() not in account.ignored):
            options = " ".join(f"--ignore {key}" for key in blocking)
            return _withheld(
                account,
                at,
                name,
                f"{', '.join(unknown[key] for key in blocking)} cannot be carried over",
                f", or import with {options}",
            )
        if mount["subpath"] and mount["exposed_subpaths"]:
            return _withheld(account, at, name, "it has both subpath and exposed_subpaths")
        is_shared = not self._is_private(mount["name"], folder)
        if mount["exposed_subpaths"]:
            return _exposed(account, user, at, mount["exposed_subpaths"], name, is_shared)
        try:
            return {at: MountTarget(name, _subdirectory(mount["subpath"], user.values), is_shared)}
        except UnresolvedPath as error:
            return _withheld(account, at, name, f"its subpath cannot be used ({error})")

    def _is_private(self, name: str, folder: Fields) -> bool:
        """Whether every mount of the folder has the same subpath, which differs for each user."""
        subpath, *others = self._subpaths[name]
        place = _place(folder, "mapped_path")
        return not others and USERNAME in subpath.split("/") and (place is None or place not in self._homes)

    def _folder(self, user: EffectiveUser, mount: Fields, folder: Fields) -> str:
        """Returns the name that the folder has here. Raises UnresolvedPath or another ValueError."""
        name = new_name("folder", mount["name"])
        if placeholders := _placeholders(folder):
            source = (name, *(filled(placeholder, user.values) for placeholder in placeholders))
            return self._make(re.sub(r"[/\\:]", "-", "-".join(source)), source)
        if mount["name"] not in self._folders:
            if not (mount["mapped_path"] or mount["filesystem"]["provider"]) or name in self._made:
                raise ValueError(f"the folder {name} is not in the dump; dump users, groups and folders together")
            self._found.folders.setdefault(name, {"note": note_of(mount["description"])})
        return name

    def _make(self, text: str, source: tuple[str, ...]) -> str:
        """Creates a folder that the dump does not name. `source` is the folder and values that it stands for."""
        name = new_name("folder", text)
        if name in self._found.folders and self._made.get(name) != source:
            raise ValueError(f"it needs a folder {name}, but another folder has that name; rename that one in the dump")
        self._made[name] = source
        self._found.folders.setdefault(name, {})
        return name

    def _use(self, account: Account, name: str, quotas: Fields) -> None:
        if name in self._made:
            self._found.owners.setdefault(name, set()).add(account.name)
        for theirs, ours in _QUOTAS.items():
            self._quotas.setdefault((name, ours), set()).add(max(quotas[theirs], 0))


def closest(path: str, among: Container[str]) -> str:
    """Returns the path itself or its nearest ancestor that is among the given paths, and otherwise "/"."""
    while path != "/" and path not in among:
        path = posixpath.dirname(path)
    return path


def _grant(target: MountTarget, at: str, path: str, rights: str) -> Fields:
    grant = {"folder": target.folder, "at": at, "path": path[len(at.rstrip("/")) :] or "/", "rights": rights}
    return grant if target.subdirectory == "/" else grant | {"subdirectory": target.subdirectory}


def _withheld(account: Account, at: str, folder: str, reason: str, alternative: str = "") -> dict[str, MountTarget]:
    account.remark(
        f"gets no rights in the folder {folder} at {clipped(at)}: {reason}; grant what is safe with "
        f"raftmft folder grant{alternative}"
    )
    return {at: MountTarget(folder, is_withheld=True)}


def _exposed(
    account: Account, user: EffectiveUser, at: str, subpaths: list[str], folder: str, is_shared: bool
) -> dict[str, MountTarget]:
    """Each exposed subpath is a mount of its own below `at`, which itself stays part of the enclosing mount."""
    targets = {}
    for subpath in subpaths:
        try:
            subdirectory = _subdirectory(subpath, user.values)
            if subdirectory == "/":
                raise UnresolvedPath("it names no directory")
        except UnresolvedPath as error:
            account.remark(
                f"the entry '{clipped(subpath)}' in exposed_subpaths of the folder {folder} is left out "
                f"({error}); grant what is safe with raftmft folder grant"
            )
        else:
            targets[tidy_path(f"{at}/{filled(subpath, user.values)}")] = MountTarget(folder, subdirectory, is_shared)
    return targets


def _subdirectory(subpath: str, values: dict[str, str]) -> str:
    """Returns a subpath as the `subdirectory` of a grant. Raises UnresolvedPath."""
    literal = filled(subpath, values)
    if ".." in literal.split("/") or re.search(r"[\\{}\x00-\x1f]", literal):
        raise UnresolvedPath("it contains .., a backslash, a brace or a control character")
    return tidy_path(filled(subpath, values | {USERNAME: OUR_PLACEHOLDER}))


def _rights(account: Account, permissions: dict[str, list[str]]) -> dict[str, str]:
    """Returns the rights by path, which never exceed the permissions."""
    rights = {"/": _NONE}
    if "/" not in permissions:
        account.remark("has no permissions for /, and gets no rights there")
    for path, words in permissions.items():
        if re.search(r"[*?\[]", path):
            account.hold("wildcard-permissions", f"rights cannot be given for a pattern like {clipped(path)}")
            continue
        given = set(words)
        if unknown := sorted(given - _KNOWN):
            account.remark(f"unknown permissions are left out at {clipped(path)}: {clipped(', '.join(unknown))}")
        given = _KNOWN if "*" in given else given.union(*(_NEEDS[word] for word in given & {"rename", "delete"}))
        rights[path] = ",".join(right for right, needs in _NEEDS.items() if needs <= given) or _NONE
        if halves := [right for right, needs in _NEEDS.items() if needs & given and not needs <= given]:
            account.remark(
                f"had only some of the permissions for {' and '.join(halves)} at {clipped(path)}, so these "
                "rights are not granted"
            )
    return rights


def _place(thing: Fields, key: str) -> PurePosixPath | None:
    """Returns where a home or folder was on the old server's disk, if that was one fixed location."""
    path = thing[key].replace("\\", "/")
    return PurePosixPath(path) if path and "%" not in path and thing["filesystem"]["provider"] in _ON_DISK else None


def _placeholders(folder: Fields) -> list[str]:
    """Returns the placeholders in the folder's location. They make it a separate folder for each value."""
    texts = [folder["mapped_path"], *schema.locations(folder["filesystem"])]
    return sorted({placeholder for text in texts for placeholder in PLACEHOLDER.findall(text)})
