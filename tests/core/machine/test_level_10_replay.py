"""Until feature level 11 is in force, this program applies every entry exactly as the program of level 10 does."""


import pytest

from raftmft.core import commands as c
from raftmft.core.levels import EXPECTED_FILES
from raftmft.core.options import OPTIONS
from tests.support.cluster.released import is_in_history
from tests.support.core.random_workflows import set_rule
from tests.support.core.replay import assert_same_as_released
from tests.support.core.tenant_world import change

LEVEL_10 = "3e87925"
pytestmark = pytest.mark.skipif(not is_in_history(LEVEL_10), reason="the git history of level 10 is missing")


def use_names_of_level_11(w):
    """Applies old commands that contain new fields, options, triggers and conditions."""
    for holder in ("user ann", "group all", "folder f"):
        for fields in ({"protocols": "all"}, {"links": "share"}, {"links": 1}, {"unknown": 1}):
            w.apply(change(f"set {holder}", **fields))
    for key in (*(key for key, option in OPTIONS.items() if option.level > EXPECTED_FILES), "unknown"):
        w.apply(c.ConfigSet(key, "1"))
    for number, spec in enumerate(({"on": ["link-used"]}, {"protocols": "https"}, {"protocols": 1})):
        set_rule(w, f"new{number}", **{"on": ["upload"], **spec})


@pytest.mark.slow
@pytest.mark.soak
def test_a_random_log_gives_the_older_programs_state_and_outcomes(tmp_path):
    assert_same_as_released(LEVEL_10, EXPECTED_FILES, use_names_of_level_11, tmp_path)
