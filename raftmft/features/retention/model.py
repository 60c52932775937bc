"""The retention policy of a home or folder."""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import Field

from raftmft.core.command import RELEASE_0_7
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.retention.enforcement.policies import FOREVER_S, MAX_VERSIONS, NO_TRASH, OFF
from raftmft.node.config.common import spelling, values
from raftmft.node.config.common.form import Form, picker
from raftmft.node.config.common.model import Fields, Resource

Period = Annotated[int, Field(ge=0, le=FOREVER_S), values.from_text(spelling.period_of), Form("period")]
OwnTrash = Annotated[int, Field(ge=NO_TRASH, le=FOREVER_S), values.from_text(spelling.trash_of), Form("trash")]


class RetentionPolicy(Resource):
    """How long a home or folder keeps its files, their former versions and its trash."""

    unknown: ClassVar[str] = "a retention policy has no field"

    expire_s: Annotated[Period, Form(option="--delete-after {}")] = Field(
        OFF["expire_s"], description="seconds after publishing at which a file expires; 0 means never"
    )
    archive: Annotated[values.Line, picker("archives", "--to {}")] = Field(
        OFF["archive"], description="the /:FOLDER to which expired files are moved; if it is empty, they are deleted"
    )
    versions: Annotated[int, Field(ge=0, le=MAX_VERSIONS), values.READ_WHOLE] = Field(
        OFF["versions"], description="the number of former versions that are kept of each file"
    )
    trash_s: Annotated[OwnTrash, Form(option="--trash {}")] = Field(
        OFF["trash_s"], description="seconds for which deleted or replaced files are kept; 0: the default; -1: no trash"
    )
    max_kept_bytes: Annotated[values.Size, Form(option="--max-kept {}")] = Field(
        OFF["max_kept_bytes"],
        description="the size of trash and versions above which trash is purged early; 0 means no limit",
    )
    write_once_s: Annotated[Period, Form(option="--write-once {}")] = Field(
        OFF["write_once_s"],
        description="seconds for which a published file cannot be changed or deleted; shortening it needs two keepers",
    )


def at_level(terms: Fields, level: int) -> Fields:
    """Returns the terms as a cluster stores them. Until it is upgraded, it has no way to refuse a default trash."""
    is_unknown = terms.get("trash_s") == NO_TRASH and level < RELEASE_0_7
    return terms | {"trash_s": 0} if is_unknown else terms


def tree_of(path: str) -> str:
    """Returns "/:FOLDER" or "/USER". Raises ValueError if the path names a part of a folder or home."""
    tree = path.strip("/")
    if not tree.removeprefix(":") or "/" in tree:
        raise ValueError("give a whole folder or home, like /:FOLDER or /USER")
    return f"/{composed(tree)}"
