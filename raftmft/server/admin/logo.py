"""Admin API operations for the logo that the web client shows."""

from __future__ import annotations

import base64
from typing import Any

from raftmft.core.branding.commands import LogoSet
from raftmft.core.branding.logo import MAX_LOGO_BYTES, media_type_of
from raftmft.core.state import Refuse
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest
from raftmft.node.runtime.state import ReplicatedState

LOGO = {"logo": ({"type": str, "size": int, "sha256": str}, None)}
MAX_BASE64_CHARS = 2 * MAX_LOGO_BYTES
"""More than a logo needs, so that a slightly larger image gets the message about its size."""


class LogoApi:
    """The operations behind `raftmft logo`."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        image = Field(
            "image",
            "text",
            f"a PNG, JPEG, WebP or SVG of at most {MAX_LOGO_BYTES >> 10} KiB, in base64",
            required=True,
            most=MAX_BASE64_CHARS,
        )
        return [
            ApiOperation("GET", f"{V1}/logo", "Describe the logo of the web client", self._get, LOGO),
            ApiOperation(
                "PUT",
                f"{V1}/logo",
                "Set the logo of the web client",
                self._set,
                LOGO,
                body=(image,),
                most_bytes=2 * MAX_BASE64_CHARS,
            ),
            ApiOperation("DELETE", f"{V1}/logo", "Remove the logo of the web client", self._remove, LOGO),
        ]

    async def _get(self, _: Call) -> Any:
        await self._epoch.barrier(timed=True)
        return self._shown()

    async def _set(self, call: Call) -> Any:
        try:
            image = base64.b64decode(call.body["image"], validate=True)
            media_type_of(image)
        except Refuse as refusal:
            raise BadRequest(str(refusal)) from None
        except ValueError:
            raise BadRequest("image must be the file's content in base64, without line breaks") from None
        await self._epoch.value(LogoSet(image, call.actor))
        return self._shown()

    async def _remove(self, call: Call) -> Any:
        await self._epoch.value(LogoSet(b"", call.actor))
        return self._shown()

    def _shown(self) -> dict[str, Any]:
        logo = self._state.machine.logo
        info = logo.info()
        return {"logo": info and {"type": info.media_type, "size": len(logo.image()), "sha256": info.sha256}}
