"""Stores the operator's logo in the `settings` table.

The format is recognized by the first bytes, and nothing here parses the image. An SVG file may therefore contain
scripts. They never run, because of the headers that protocols/https/branding.py sends with it.
"""

from __future__ import annotations

import hashlib
import re

from raftmft.core.branding.commands import LogoSet
from raftmft.core.command import Handlers
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.immutable import immutable

MAX_LOGO_BYTES = 256 * 1024
IMAGE_KEY = "logo.image"
TYPE_KEY = "logo.type"
HASH_KEY = "logo.sha256"
_SIGNATURES = {
    "image/png": re.compile(rb"\x89PNG\r\n\x1a\n"),
    "image/jpeg": re.compile(rb"\xff\xd8\xff"),
    "image/webp": re.compile(rb"RIFF.{4}WEBP", re.DOTALL),
    "image/svg+xml": re.compile(
        rb"(?:\xef\xbb\xbf)?\s{0,100}(?:<\?xml|<!--|<!DOCTYPE svg|(?=<svg)).{0,4000}?<svg\s", re.DOTALL
    ),
}


@immutable
class LogoInfo:
    """The media type of a logo, and its SHA-256 in hex."""

    media_type: str
    sha256: str


def media_type_of(image: bytes) -> str:
    """Returns the media type of an image. Raises Refuse(INVALID) if it cannot be a logo."""
    if len(image) > MAX_LOGO_BYTES:
        raise Refuse(Code.INVALID, f"the logo is larger than {MAX_LOGO_BYTES >> 10} KiB; use a smaller image")
    for media_type, signature in _SIGNATURES.items():
        if signature.match(image):
            return media_type
    raise Refuse(Code.INVALID, "the logo is not a PNG, JPEG, WebP or SVG image; convert it to one of these formats")


class Logo:
    """Reads the logo, and applies LogoSet."""

    def __init__(self, context: Context) -> None:
        self._settings = context.settings
        self._audit = context.audit
        self.handlers: Handlers = {LogoSet: self._set}

    def info(self) -> LogoInfo | None:
        """Describes the logo, or returns None if there is none."""
        sha256 = self._settings.get(HASH_KEY, "")
        return LogoInfo(self._settings.get(TYPE_KEY, ""), sha256) if sha256 else None

    def image(self) -> bytes:
        """Returns the logo, or b"" if there is none."""
        return self._settings.get(IMAGE_KEY, b"")

    def _set(self, command: LogoSet) -> dict[str, object]:
        image = command.image
        media_type, sha256 = (media_type_of(image), hashlib.sha256(image).hexdigest()) if image else ("", "")
        self._settings.put(IMAGE_KEY, image)
        self._settings.put(TYPE_KEY, media_type)
        self._settings.put(HASH_KEY, sha256)
        self._audit.admin(f"logo set {media_type} sha256:{sha256}" if image else "logo remove", actor=command.actor)
        return {}
