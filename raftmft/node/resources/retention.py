"""The retention policy of a home or folder."""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import Field

from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.retention.enforcement.policies import FOREVER_S, MAX_VERSIONS, OFF
from raftmft.node.resources.common import spelling, values
from raftmft.node.resources.common.model import Resource

Period = Annotated[int, Field(ge=0, le=FOREVER_S), values.from_text(spelling.period_of)]


class RetentionPolicy(Resource):
    """How long the files of a home or folder stay, and what is kept of them."""

    unknown: ClassVar[str] = "a retention policy has no"

    expire_s: Period = Field(OFF["expire_s"], description="files expire this long after they were published; 0: never")
    archive: values.Line = Field(OFF["archive"], description="the /:FOLDER that they move to; empty: they are deleted")
    versions: Annotated[int, Field(ge=0, le=MAX_VERSIONS), values.READ_WHOLE] = Field(
        OFF["versions"], description="how many former versions of a file are kept")
    trash_s: Period = Field(OFF["trash_s"], description="how long removed or replaced files are kept")
    max_kept_bytes: values.Size = Field(
        OFF["max_kept_bytes"], description="above this size, trash is deleted early; 0: no limit")
    write_once_s: Period = Field(
        OFF["write_once_s"], description="how long a file cannot be changed or removed; shortening takes two keepers")


def tree_of(path: str) -> str:
    """Returns "/:FOLDER" or "/USER". Raises ValueError if the path names a part of a folder or home."""
    tree = path.strip("/")
    if not tree.removeprefix(":") or "/" in tree:
        raise ValueError("give a whole folder or home, like /:FOLDER or /USER")
    return f"/{composed(tree)}"
