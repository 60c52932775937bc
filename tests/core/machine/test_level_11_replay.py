"""Until feature level 12 is in force, this program applies every entry exactly as the program of level 11 does."""

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import WEB_ACCESS
from raftmft.core.options import OPTIONS
from tests.support.cluster.released import is_in_history
from tests.support.core.random_workflows import set_rule
from tests.support.core.replay import assert_same_as_released
from tests.support.core.tenant_world import change

LEVEL_11 = "714e8a14"
pytestmark = pytest.mark.skipif(not is_in_history(LEVEL_11), reason="the git history of level 11 is missing")


def use_names_of_level_12(w):
    """Applies old commands that contain new protocols, fields and options."""
    lists = ("ftps", "sftp, ftps", "all,ftps", "pull", "all")
    for holder in ("user ann", "group all", "folder f"):
        for fields in (*({"protocols": text} for text in lists), {"ftp_certificate_required": True},
                       {"ftp_certificates": ""}, {"unknown": 1}):
            w.apply(change(f"set {holder}", **fields))
    for key in (*(key for key, option in OPTIONS.items() if option.level > WEB_ACCESS), "unknown"):
        w.apply(c.ConfigSet(key, "on"))
    for text in lists:
        w.apply(c.ConfigSet("login.protocols", text))
    set_rule(w, "new", on=["upload", "login"], protocols="ftps,pull")
    login = ("id-n1", w.machine.members.epoch("id-n1"), "ann", "192.0.2.1:5000", "password",
             w.machine.users.get("ann").credential)
    for protocol in ("ftps", "pull", "https"):
        w.apply(c.ProtocolLogin(*login, protocol=protocol))
        w.apply(c.ProtocolLoginRefused("id-n1", (("192.0.2.1", "ann", "wrong password", 1),), protocol))


@pytest.mark.slow
@pytest.mark.soak
def test_a_random_log_gives_the_older_programs_state_and_outcomes(tmp_path):
    assert_same_as_released(LEVEL_11, WEB_ACCESS, use_names_of_level_12, tmp_path)
