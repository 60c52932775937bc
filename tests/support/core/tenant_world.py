"""A world at the newest feature level, with short words for arranging it."""

from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.identity.commands import Arrange
from tests.support.core.machine_world import World

GRANT = {"folder": "t", "at": "/data", "path": "/", "rights": "all", "subdirectory": "/partners/{user}"}


def change(words, actor="", **fields):
    return Arrange(encode([Change(*words.split(), fields)]), actor)


class Tenants(World):
    """ann and bob are in the group `all`; there are the folders `f` and `g`."""

    def __init__(self, file):
        super().__init__(file)
        self.rise()
        self.user("ann")
        for words in ("add group all", "add folder f", "add folder g"):
            self.do(words)
        self.do("add user bob", groups=["all"])
        self.do("join user ann", group="all")
        self.ann, self.bob = self.login("ann"), self.login("bob", "id-n2")

    def do(self, words, **fields):
        return self.ok(change(words, **fields))

    def grant(self, holder, rights, folder="f", at=None, path="/"):
        self.do(f"grant {holder}", folder=folder, at=at or f"/{folder}", path=path, rights=rights)

    def stored(self, words):
        return self.machine.catalog.stored(*words.split())
