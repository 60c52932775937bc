"""The errors of the file layer. Each protocol translates them into its own status codes."""

from __future__ import annotations

from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError


class Refused(RaftmftError):
    """The node or the state machine rejected the request. `code` is a Code, unless this version does not know it."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code: Code | str = Code(code) if code in Code._value2member_map_ else code
