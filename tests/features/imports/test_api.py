"""What the start of an import reports."""

from raftmft.core import commands as c
from raftmft.core.levels import RELEASE_0_4
from raftmft.features.imports.api import ImportsApi
from tests.support.core.tenant_world import change
from tests.support.node.api_world import MEMBERS, Client, World


async def test_an_import_into_a_home_warns_if_a_mounted_folder_hides_the_destination(tmp_path):
    async def warnings(path):
        return (await client.do("POST", "/api/v1/file/import", {"path": path}))["warnings"]

    world = World(tmp_path)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, member.id.encode(), "1", RELEASE_0_4))
    for command in (c.FeatureRaise(RELEASE_0_4), c.UserAdd("ann"), change("add folder f"),
                    change("grant user ann", folder="f", at="/in", path="/", rights="all")):
        world.ok(command)
    client = Client(ImportsApi(world.machine, world, None).operations())
    assert await warnings("/ann/in/old") == [
        "ann will not see these files, because a folder is mounted there; to import into that folder, give /:f/old as "
        "the path"]
    assert await warnings("/ann") == await warnings("/:f/old") == []
