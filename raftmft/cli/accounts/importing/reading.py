"""Reads the file that the command names, and for a passwd file those that belong to it."""

from __future__ import annotations

import os
import socket

import click

from raftmft.cli.accounts.importing.unix import Tree, read_unix
from raftmft.cli.common.inputs import as_usage_error, read_bytes
from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.findings import MAX_FILE_BYTES, Findings
from raftmft.features.accounts.importing.passwd import looks_like
from raftmft.features.accounts.importing.reading import UnknownEncoding, decoded, is_passwd, read_text, require_users
from raftmft.features.accounts.importing.sources import STREAM
from raftmft.text.display import one_line


def read(
    found: Findings, file: str, tree: Tree = Tree(), *, encoding: str | None = None, with_passwords: bool = True
) -> None:
    """Fills the findings with at least one user, or raises ConfigError. "-" is standard input."""
    text = _text(found, file, encoding)
    if is_passwd(text):
        read_unix(found, file, text, tree, with_passwords=with_passwords)
        require_users(found, file, "see --min-uid")
    elif looks_like("shadow", text):
        raise ConfigError(f"{file} is a shadow file; give the passwd file, and pass this one with --shadow")
    elif tree != Tree():
        raise click.UsageError(
            f"{file} is not a passwd file; --root, --shadow, --group-file, --authorized-keys, "
            "--sshd-config and --min-uid apply only to passwd files."
        )
    else:
        read_text(found, file, text, with_passwords=with_passwords)
        require_users(found, file)
    location = f"{socket.gethostname()}:{os.path.realpath(file)}" if os.path.isfile(file) else STREAM
    found.file = one_line(f"{found.file.split()[0]} {location}")


def _text(found: Findings, file: str, encoding: str | None) -> str:
    with as_usage_error(ConfigError):
        data = read_bytes(file, most_bytes=MAX_FILE_BYTES)
    with as_usage_error(UnknownEncoding):
        return decoded(found, file, data, encoding)
