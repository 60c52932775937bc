"""The selector matches a directory, names and exclusions."""

import pytest

from raftmft.core.identity.access.selector import Selector, checked_exclusions


@pytest.mark.parametrize(
    ("path", "unmet"),
    [
        (".in/a.csv", ""),
        (".in/eu/A.CSV", ""),
        (".in", "path"),
        (".inbox/a.csv", "path"),
        (".in/a.xml", "names"),
        (".in/eu/Archive/2019/a.csv", "exclude"),
        (".in/archives/a.csv", ""),
        (".in/.trash/a.csv", "exclude"),
        (".in/tmp/a.csv", "exclude"),
        (".in/eu/tmp/a.csv", ""),
        (".in/us/x/old.csv", "exclude"),
        (".in/test/a.csv", ""),
    ],
)
def test_a_file_must_match_every_condition(path, unmet):
    selector = Selector((b".in",), "*.csv,!test", ["archive/", ".*", "/tmp", "us/*old.csv"])
    assert selector.unmet(tuple(path.encode().split(b"/"))) == unmet


def test_a_number_does_not_lift_an_exclusion():
    assert Selector(exclude=["a.csv"]).unmet((b"a (2).csv",), [b"a.csv"]) == "exclude"


def test_exclusions_are_stored_in_one_spelling():
    assert checked_exclusions(["./old/", "/old", "tmp/"]) == ["/old", "tmp"]


@pytest.mark.parametrize("pattern", ["", "/", "!tmp", "a,b", "../a", "a//b", "a\\b", "a" * 256])
def test_an_exclusion_that_would_not_work_as_intended_is_refused(pattern):
    with pytest.raises(ValueError, match="exclu"):
        checked_exclusions([pattern])


@pytest.mark.parametrize("pattern", ["**/eu", "**/eu/**", "/**/eu/old", "eu/**/old", "**/eu/**/old"])
def test_two_stars_also_match_no_directory(pattern):
    assert Selector(exclude=[pattern]).excludes((b"eu", b"old", b"a"))
    assert not Selector(exclude=[pattern]).excludes((b"neu", b"old", b"a"))
