"""`bench` and `drill` know which rules the traffic of an ordinary user would start."""

import pytest

from raftmft.cli.load.rules import rules_for_benchmark, rules_for_new_user
from raftmft.cli.load.target import found_or_started
from raftmft.core.levels import RELEASE_0_5
from raftmft.errors import ConfigError
from raftmft.features.rules.specs import DEFAULTS

RULES = {
    "all": {},
    "scan": {"on": ["inspect"]},
    "failures": {"on": ["upload-failed"]},
    "nightly": {"on": ["schedule"]},
    "disabled": {"enabled": False},
    "ann": {"users": ["ann"]},
    "bob": {"users": ["bob"]},
    "partners": {"groups": ["partners"]},
    "folder": {"folders": ["f"]},
    "in-folder": {"path": "/:f/ann"},
    "in-home": {"path": "/ann/in"},
    "xml": {"names": "*.xml"},
    "https": {"protocols": "https"},
}


class OlderCluster:
    """Answers as a cluster at feature level 14, and accepts no change."""

    def __init__(self, folder=None, start_directory="/"):
        self._answers = {
            "status": {"feature_level": RELEASE_0_5},
            "members": {"members": [{"host": "127.0.0.1", "sftp_port": 0, "mode": "active"}]},
            "hostkeys": {"host_keys": []},
            "rules": {"rules": [DEFAULTS | {"name": name, "on": ["upload"]} | rule for name, rule in RULES.items()]},
            "users/ann": {"name": "ann", "groups": ["partners"]},
            "users/ann/effective": {"start_directory": start_directory, "rules": [{"folder": folder}]},
        }

    def get(self, route, **query):
        return self._answers[route.removeprefix("/api/v1/")]


@pytest.mark.parametrize(
    ("place", "more"),
    [({}, []), ({"start_directory": "/in"}, ["in-home"]), ({"folder": "f"}, ["folder", "in-folder"])],
    ids=str,
)
def test_only_the_rules_that_match_a_benchmark_are_named(place, more):
    rules = rules_for_benchmark(OlderCluster(**place), "ann", "raftmft-bench-1", ["0-0"])
    assert rules == ["all", "scan", "ann", "partners", *more]


def test_an_older_cluster_is_not_tested_if_a_rule_could_run():
    assert rules_for_new_user(OlderCluster()) == ["all", "scan", "failures", "xml"]
    with pytest.raises(ConfigError, match="could start 4 rules"), found_or_started(OlderCluster(), None, "drill"):
        pass
