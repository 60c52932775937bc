"""What the start of an import reports."""

import pytest

from raftmft.cli.files.visibility import HiddenFiles
from raftmft.core import commands as c
from raftmft.features.imports.api import ImportsApi
from tests.support.core.tenant_world import change
from tests.support.node.api_world import Client, World

pytestmark = pytest.mark.slow


def grant(who="user ann", **fields):
    return change(f"grant {who}", **{"folder": "f", "at": "/in", "path": "/", "rights": "all", **fields})


PER_USER = grant("group team", subdirectory="/p/{user}")
CLOSED = grant(path="/closed", rights="none")


@pytest.mark.parametrize(
    ("changes", "destination", "file", "expected"),
    [
        (
            [grant()],
            "/ann/in/old",
            "in/old/x",
            "a folder is mounted there; to import into that folder, give /:f/old as",
        ),
        ([grant()], "/ann", "in/d/x", "give /:f as the path"),
        ([grant()], "/ann", "inbox/x", ""),
        ([grant()], "/:f/old", "old/x", ""),
        ([grant(at="/")], "/ann", "x", "give /:f as the path"),
        ([grant(at="/a/b")], "/ann", "a", "has the same name"),
        ([grant(at="/a/b")], "/ann", "a/x", ""),
        ([grant(at="/"), grant(folder="g")], "/:f", "in/x", "give /:g as the path"),
        ([PER_USER], "/ann", "in/x", "give /:f/p/ann as the path"),
        ([PER_USER], "/:f", "p/ann/x", ""),
        ([PER_USER], "/:f", "p/nobody/x", "give /:f/p/USER as the path"),
        ([PER_USER, grant("user bob")], "/:f", "x", "only users of the whole folder"),
        ([PER_USER, grant(folder="g")], "/:f/p/ann", "p/ann/x", "another grant has their mount point"),
        ([grant(rights="drop-box")], "/:f", "x", "ann has no right to list or read"),
        ([grant(), CLOSED], "/:f", "closed/x", "these files in /in/closed"),
        ([grant(), CLOSED, grant("user bob")], "/:f", "closed/x", ""),
        ([], "/:f", "x", "no user is granted the folder f"),
        ([change("set user ann", enabled=False)], "/ann", "x", "disabled"),
        ([change("set user ann", expires="2020-01-01T00:00:00Z")], "/ann", "x", "expired"),
    ],
)
async def test_an_import_warns_once_about_files_that_their_owner_will_not_see(
    tmp_path, changes, destination, file, expected
):
    world = World(tmp_path)
    world.rise()
    for command in (
        change("add group team"),
        change("add user ann", groups=["team"]),
        c.UserAdd("bob"),
        change("add folder f"),
        change("add folder g"),
        *changes,
    ):
        world.ok(command)
    client = Client(ImportsApi(world.machine, world, None).operations())
    started = await client.do("POST", "/api/v1/file/import", {"path": destination})
    hidden = HiddenFiles(started["regions"])
    hidden.add(file.encode(), b"x")
    warnings = started["warnings"] + hidden.warnings(started["warnings"])
    assert len(warnings) == bool(expected) and expected in "".join(warnings)
