"""SFTPGo's homes, virtual folders and permissions, as folders and grants.

Permissions there belong to paths of a user's view, and reach into every folder below. Here each belongs to one mount.
A home has all rights or is read-only, and is one user's: any other becomes a folder that is mounted at "/".
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable
from pathlib import PurePosixPath

from raftmft.cli.importing.dump import filled
from raftmft.cli.importing.findings import Account, Fields, Findings, note_of
from raftmft.core.names import clipped
from raftmft.node.tenants.forms import new_name

_NEEDS = {"list": {"list"}, "read": {"download"}, "write": {"upload"}, "overwrite": {"overwrite"},
          "rename": {"rename_files", "rename_dirs"}, "delete": {"delete_files", "delete_dirs"},
          "mkdir": {"create_dirs"}, "attributes": {"chmod", "chtimes"}}
"""A right -> the permissions that it takes all of."""
_ALL, _READ_ONLY = ",".join(_NEEDS), "list,read"
_KNOWN = {"*", "rename", "delete", "chown", "copy", "create_symlinks"}.union(*_NEEDS.values())
_QUOTAS = {"quota_size": "quota_bytes", "quota_files": "max_files"}
_ON_DISK = (0, 4)
"""The providers of plain and encrypted local files."""
IN_USERS_QUOTA = -1


class Mounts:
    """Gives the users of one dump their grants, and the findings their folders."""

    def __init__(self, found: Findings, folders: dict[str, Fields], users: Iterable[Fields]) -> None:
        self._found, self._folders = found, folders
        self._homes = Counter(_place(user, "home_dir") for user in users)
        self._names = {place: name for name, folder in folders.items() if (place := _place(folder, "mapped_path"))}
        self._made: dict[str, str] = {}
        self._quotas: dict[tuple[str, str], set[int]] = {}
        for name, folder in folders.items():
            if not _placeholders(folder):
                found.folders[new_name("folder", name)] = {"note": note_of(folder["description"])}

    def give(self, account: Account, user: Fields) -> set[str]:
        """Sets grants and quotas; `user` as `with_groups` gives it. Gives those of its folders that others may have
        too. Raises ValueError.
        """
        rights = _rights(account, user["permissions"])
        mounts = {at: self._virtual(account, user, mount) for at, mount in user["virtual_folders"].items()}
        account.fields["read_only"] = set(rights.values()) == {_READ_ONLY}
        at_home = {words for path, words in rights.items() if _longest(path, {"/", *mounts}) == "/"}
        place = _place(user, "home_dir")
        is_shared = place is not None and (self._homes[place] > 1 or place in self._names)
        if "/" not in mounts and (is_shared or not (at_home == {_ALL} or account.fields["read_only"])):
            mounts["/"] = self._home(account, user, place)
        else:
            account.fields.update({ours: max(user[theirs], 0) for theirs, ours in _QUOTAS.items()})
        account.fields["grants"] = [
            {"folder": mounts[at], "at": at, "path": path[len(at.rstrip("/")):] or "/",
             "rights": rights[_longest(path, rights)]}
            for path in sorted({*rights, *mounts}) if (at := _longest(path, {"/", *mounts})) in mounts]
        if place is None and user["filesystem"]["provider"]:
            account.remark("the home was on another storage; here it is in the cluster, and shared with nobody")
        return {name for at, name in mounts.items() if is_shared or at in user["virtual_folders"]}

    def finish(self) -> None:
        """Gives each folder its quota, once all users are known."""
        for (name, field), quotas in self._quotas.items():
            if quotas != {0}:
                self._found.folders[name][field] = min(quotas - {0})
            if len(quotas) > 1:
                self._found.remarks.append(f"the users of the folder {name} had different quotas; the least is its "
                                           f"{field}")
        places = {place for place in (*self._homes, *self._names) if place is not None}
        for outer in sorted({parent for place in places for parent in place.parents} & places):
            self._found.remarks.append(f"other homes or folders lay inside {clipped(str(outer))}; here they are apart, "
                                       "and only a folder can be shared: see raftmft folder grant")

    def _home(self, account: Account, user: Fields, place: PurePosixPath | None) -> str:
        name = self._names.get(place) if place else None
        if name is None:
            name = self._make(f"home-{account.name}", "")
            if place is not None:
                self._names[place] = name
        self._use(account, name, user)
        return name

    def _virtual(self, account: Account, user: Fields, mount: Fields) -> str:
        name, folder = new_name("folder", mount["name"]), self._folders.get(mount["name"], mount)
        if placeholders := _placeholders(folder):
            name = self._make(filled("-".join([name, *placeholders]), user), name)
        elif mount["name"] not in self._folders:
            if not (mount["mapped_path"] or mount["filesystem"]["provider"]) or name in self._made:
                raise ValueError(f"the folder {name} is not in the dump; dump users, groups and folders together")
            self._found.folders.setdefault(name, {"note": note_of(mount["description"])})
        if any(mount[key] == IN_USERS_QUOTA and user[key] > 0 for key in _QUOTAS):
            account.hold("joint-quota", f"the folder {name} counted in the user's quota, and here each has its own")
        self._use(account, name, mount)
        return name

    def _make(self, text: str, source: str) -> str:
        """A folder that the dump has not by this name; `source` is the one that it is made of."""
        name = new_name("folder", text)
        if name in self._found.folders and self._made.get(name) != source:
            raise ValueError(f"it needs a folder {name}, and another has that name; rename that one in the dump")
        self._made[name] = source
        self._found.folders.setdefault(name, {})
        return name

    def _use(self, account: Account, name: str, quotas: Fields) -> None:
        if name in self._made:
            self._found.owners.setdefault(name, set()).add(account.name)
        for theirs, ours in _QUOTAS.items():
            self._quotas.setdefault((name, ours), set()).add(max(quotas[theirs], 0))


def _rights(account: Account, permissions: dict[str, list[str]]) -> dict[str, str]:
    """Path -> rights, never more than the permissions gave."""
    rights = {"/": "none"}
    if "/" not in permissions:
        account.remark("has no permissions for /, and gets no rights there")
    for path, words in permissions.items():
        if re.search(r"[*?\[]", path):
            account.hold("wildcard-permissions", f"rights cannot be given for a pattern like {clipped(path)}")
            continue
        given = set(words)
        if given - _KNOWN:
            account.remark(f"permissions that are not known are left out at {clipped(path)}")
        given = _KNOWN if "*" in given else given.union(*(_NEEDS[word] for word in given & {"rename", "delete"}))
        rights[path] = ",".join(right for right, needs in _NEEDS.items() if needs <= given) or "none"
        if halves := [right for right, needs in _NEEDS.items() if needs & given and not needs <= given]:
            account.remark(f"had only a part of {' and '.join(halves)} at {clipped(path)}, and comes without")
    return rights


def _longest(path: str, among: Iterable[str]) -> str:
    return max((other for other in among if f"{path}/".startswith(f"{other.rstrip('/')}/")), key=len)


def _place(thing: Fields, key: str) -> PurePosixPath | None:
    """Where a home or folder was on the old server's disk, if it was at one place there."""
    path = thing[key].replace("\\", "/")
    return PurePosixPath(path) if path and "%" not in path and thing["filesystem"]["provider"] in _ON_DISK else None


def _placeholders(folder: Fields) -> list[str]:
    """With one of them a folder is another for each user or role. Those of later versions count as the user's name."""
    words = set(re.findall(r"%[a-z][a-z0-9_]{2,}%", json.dumps([folder["mapped_path"], folder["filesystem"]])))
    return sorted({word if word == "%role%" else "%username%" for word in words})
