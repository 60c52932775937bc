"""Reads from sshd_config where the sessions of each user started."""

from __future__ import annotations

import glob
import os
import posixpath
import re
import shlex
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

from raftmft.cli.common.inputs import read_text
from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.findings import Account
from raftmft.features.accounts.importing.passwd import lines_of
from raftmft.text.display import clipped

MAX_INCLUDE_DEPTH = 16
_LINE = re.compile(r"(match|include|chrootdirectory|forcecommand|subsystem(?=[\s=]+sftp\s))[\s=]+(.*)", re.IGNORECASE)
Criteria = list[tuple[str, str]]


class SshdConfig:
    """The settings that determine a start directory, with the criteria of their Match blocks. Raises ConfigError."""

    def __init__(self, file: str, root: Path) -> None:
        self._root = root
        # The first value applies, but one in a Match block overrides a global one.
        settings = sorted(self._read(file, [], 0), key=lambda setting: not setting[0])
        self._by_user: dict[str, list[tuple[int, Criteria, str, list[str]]]] = {}
        for number, (criteria, keyword, words) in enumerate(settings):
            users = dict(criteria).get("user", "*")
            for user in {"*"} if re.search("[*?!]", users) else set(users.split(",")):
                self._by_user.setdefault(user, []).append((number, criteria, keyword, words))

    def give_start(self, account: Account, uid: str, home: str, groups: list[str]) -> None:
        """Sets the start directory. The user's root is the chroot if there was one, and otherwise the home."""

        def filled(text: str) -> str:
            tokens = {"%%": "%", "%h": home, "%d": home, "%u": account.name, "%U": uid}
            return re.sub("%.", lambda match: tokens.get(match[0], match[0]), text)

        values = self._values(account, groups)
        chroot = filled(values.get("chrootdirectory", ["none"])[0])
        start = home
        top = home if chroot == "none" else "/"
        if chroot != "none":  # sshd changes to the home only if that path exists inside the chroot
            copy = self._root / chroot.lstrip("/")
            if os.path.isdir(copy):
                start = home if os.path.isdir(f"{copy}{home}") else "/"
            elif home == "/" or PurePosixPath(home).is_relative_to(chroot):
                start = "/"
            else:
                start = "/" if home.startswith("/home/") else home
                account.unread.add("start_directory")
                account.remark(
                    f"there is no {copy}, so {clipped(home)} is assumed "
                    f"{'not ' * (start != home)}to exist in the chroot; check the start directory"
                )
        forced = values.get("forcecommand", ["none"])
        command = values.get("subsystem", []) if forced == ["none"] else forced
        for word, following in zip(command, [*command[1:], ""], strict=False):
            if option := re.fullmatch("-[eR]*d(.*)", word):
                start = posixpath.normpath(posixpath.join(start, filled(option[1] or following)))
        if PurePosixPath(start).is_relative_to(top):
            account.take_start(str(PurePosixPath(start).relative_to(top)))
        else:
            account.remark(f"sessions begin in /, because {clipped(start)} is outside the home")

    def _values(self, account: Account, groups: list[str]) -> dict[str, list[str]]:
        names = {"user": [account.name], "group": groups, "all": [""]}
        values: dict[str, list[str]] = {}
        for _, criteria, keyword, words in sorted(self._by_user.get("*", []) + self._by_user.get(account.name, [])):
            if keyword not in values and all(_matches(names[what], text) for what, text in criteria if what in names):
                if other := [what for what, _ in criteria if what not in names]:
                    account.remark(f"its start directory ignores a block with Match {clipped(other[0], 32)}")
                else:
                    values[keyword] = words
        return values

    def _read(self, file: str, outer: Criteria, depth: int) -> Iterator[tuple[Criteria, str, list[str]]]:
        if depth > MAX_INCLUDE_DEPTH or not os.path.isfile(file):
            raise ConfigError(f"{file} includes itself or is not a regular file")
        criteria = outer
        for where, line in lines_of(file, read_text(file)):
            if not (match := _LINE.fullmatch(line)):
                continue
            keyword = match[1].lower()
            try:
                words = shlex.split(match[2].replace("=", " ") if keyword == "match" else match[2], comments=True)
            except ValueError:
                raise ConfigError(f"{where}: a quotation mark is not closed") from None
            if keyword == "match":
                criteria = outer + list(zip(map(str.lower, words[::2]), [*words[1::2], "*"], strict=False))
            elif keyword == "include":
                for pattern in words:
                    for path in sorted(glob.glob(posixpath.join("/etc/ssh", pattern).lstrip("/"), root_dir=self._root)):
                        yield from self._read(str(self._root / path), criteria, depth + 1)
            elif words:
                yield criteria, keyword, words


def _matches(names: list[str], patterns: str) -> bool:
    fitting = [one for one in patterns.split(",") if any(fnmatchcase(name, one.removeprefix("!")) for name in names)]
    return bool(fitting) and not any(one.startswith("!") for one in fitting)
