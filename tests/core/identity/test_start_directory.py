"""A login creates and returns the start directory, within the user's rights and limits."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from tests.support.core import ftp_sessions
from tests.support.core.tenant_world import GRANT, change

pytestmark = pytest.mark.slow


def start(r, user="ann"):
    return r.ok(
        c.Login(
            "id-n1",
            r.machine.members.epoch("id-n1"),
            user,
            "192.0.2.1:5000",
            "publickey",
            r.machine.users.get(user).credential,
        )
    ).get("start", "/")


def test_the_users_setting_overrides_that_of_the_first_group(r):
    r.do("set group all", start_directory="/home/{user}")
    r.do("add group later", start_directory="/other")
    r.do("join user ann", group="later")
    assert start(r) == "/home/ann" and r.names("home") == [b"ann"]
    r.do("set user ann", start_directory="/")
    assert (start(r), start(r, "bob")) == ("/", "/home/bob")


@pytest.mark.parametrize(
    ("rights", "directory", "expected"),
    [("drop-box", "/t/new", "/t/new"), ("read-only", "/t/new", "/"), ("read-only", "/t", "/t"), ("none", "/t", "/")],
)
def test_a_directory_in_a_folder_depends_on_the_rights(r, rights, directory, expected):
    r.do("add folder t")
    r.grant("user ann", rights, "t")
    r.do("set user ann", start_directory=directory)
    assert start(r) == expected


@pytest.mark.parametrize("directory", ["/file", "/file/in", "/over/limit"])
def test_an_unusable_directory_is_audited_and_does_not_prevent_the_login(r, directory):
    r.put(r.ann, "file")
    r.do("set user ann", start_directory=directory, max_directories=1)
    assert start(r) == "/" and f"start directory {directory} is not a directory" in str(r.last())


@pytest.mark.parametrize("directory", ["in", "/a/../b", "/{name}", "/a\r\nb", "/a" * 33])
def test_an_invalid_path_is_refused(r, directory):
    assert r.apply(change("set user ann", start_directory=directory)).rejection.code == Code.INVALID


def test_an_ftp_login_creates_the_start_directory_in_a_granted_subdirectory(r):
    r.do("add folder t")
    r.do("grant user ann", **GRANT)
    r.grant("user bob", "all", "t")
    r.do("set user ann", start_directory="/data/in")
    ftp_sessions.login(r)
    assert r.names("t/partners/ann", "bob") == [b"in"]
