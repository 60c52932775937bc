"""`bench` knows which rules the traffic of an ordinary user would start."""

import pytest

from raftmft.cli.load.rules import rules_for_benchmark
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


class Cluster:
    """Answers with the rules above, and with a user."""

    def __init__(self, folder=None, start_directory="/"):
        self._answers = {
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
    rules = rules_for_benchmark(Cluster(**place), "ann", "raftmft-bench-1", ["0-0"])
    assert rules == ["all", "scan", "ann", "partners", *more]
