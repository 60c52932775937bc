"""All targets by name."""

from __future__ import annotations

from tests.fuzz import (
    as2_messages,
    authorization,
    cms,
    codecs,
    doors,
    files,
    ftp,
    https,
    links,
    peers,
    pgp,
    remotes,
    sftp,
    tus,
    zips,
)
from tests.fuzz.target import Target

TARGETS: dict[str, Target] = {
    target.name: target
    for target in (
        *sftp.TARGETS,
        *links.TARGETS,
        *codecs.TARGETS,
        *peers.TARGETS,
        *doors.TARGETS,
        *files.TARGETS,
        *pgp.TARGETS,
        *https.TARGETS,
        *authorization.TARGETS,
        *tus.TARGETS,
        *ftp.TARGETS,
        *remotes.TARGETS,
        *zips.TARGETS,
        *as2_messages.TARGETS,
        *cms.TARGETS,
    )
}
