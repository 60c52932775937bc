"""FTP sessions in the state machine."""

from __future__ import annotations

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT

RESTART = c.MemberBoot("id-n1", b"again", "1", CURRENT.newest)


def login(r, user="ann"):
    r.do(f"set user {user}", protocols="sftp,ftps")
    return r.ok(
        c.FtpLogin(
            "id-n1",
            r.machine.members.epoch("id-n1"),
            user,
            "192.0.2.1:5000",
            "password",
            r.machine.users.get(user).credential,
            protocol="ftps",
            is_tls=True,
        )
    )["session"]
