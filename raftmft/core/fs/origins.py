"""The ways in which a file gets to a place, and the policies from which each is exempt. admission.py enforces this.

The manual's page "File policies" is generated from this module. A row decides the outcomes of released commands, so
changing one needs a feature level. Nothing is exempt from legal holds and write-once periods.
"""

from __future__ import annotations

from typing import NamedTuple

RIGHTS, ALLOWED_NAMES, EXCLUDED_NAMES, SIZE, QUOTA, INSPECTION = POLICIES = (
    "Rights",
    "Allowed names",
    "Excluded names",
    "Size",
    "Quota",
    "Inspection",
)
OF_SENDER = (RIGHTS, ALLOWED_NAMES, EXCLUDED_NAMES, SIZE)


class Origin(NamedTuple):
    """`is_unwrapped` means that a rule takes the file out of one that the sender has uploaded."""

    title: str
    exempt: tuple[str, ...] = ()
    is_unwrapped: bool = False


UPLOAD = Origin("Upload by a user, a link's visitor, an AS2 partner or a pull job; a user's copy or restore")
MOVE = Origin("A user's move to another folder")
RELEASE = Origin("Release of an upload that was pending inspection", (ALLOWED_NAMES, EXCLUDED_NAMES))
UNZIP = Origin("Action `unzip`", (RIGHTS,), is_unwrapped=True)
CONVERSION = Origin("Actions `decrypt` and `command to=`", (RIGHTS, ALLOWED_NAMES), is_unwrapped=True)
DELIVERY = Origin("Actions `copy`, `move`, `rename`, `zip`, `convert` and `encrypt`", OF_SENDER)
IMPORT = Origin("`file import`", OF_SENDER)
RESTORE = Origin("`file restore` to a point in time or from a backup", OF_SENDER)
RECALL = Origin("`file move`", OF_SENDER)
KEPT_VERSION = Origin("`file restore` of one version or trash entry", (*OF_SENDER, INSPECTION))
ARCHIVE = Origin("Move of an expired file to its archive", (*OF_SENDER, INSPECTION))
QUARANTINE = Origin("Quarantine of a refused file", (*OF_SENDER, INSPECTION))
RESCUE = Origin("Rescue of a pulled file, outside every home and folder", POLICIES)
ROLLBACK = Origin("Return of the old content after a failed FTP upload in blocks", POLICIES)

ORIGINS = tuple(value for value in list(globals().values()) if isinstance(value, Origin))
