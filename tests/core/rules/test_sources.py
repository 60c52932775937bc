"""Different files that map to one destination are not corrections of each other. Sizes identify the files."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

PLACE = bytes(16)
PUSH = "push overwrite=yes"


def set_up(r, *lines, uploads=(("ann", "f/a"), ("ann", "f/d/a"))):
    r.rule(folders=["f"], actions=[{"line": line} for line in lines])
    for size, (user, name) in enumerate(uploads, 1):
        r.put(r.login(user), name, size)


def claim(r, number, replaces=True):
    event = r.machine.events.get(number)
    return r.ok(c.PushClaim(number, event.turn, event.member, PLACE, replaces, is_sent=True))


def push(r, number, replaces=True):
    assert "leftovers" in claim(r, number, replaces)
    r.ok(c.EventAttempt(number, r.machine.events.get(number).turn))


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
@pytest.mark.parametrize("other", [("ann", "f/d/a"), ("bob", "f/a")])
def test_a_move_waits_until_the_other_file_is_collected(r, other, first, second):
    set_up(r, "move to=/:g/", uploads=[("ann", "f/a"), other])
    r.act(first, "move", "/:g/a", exists="overwrite")
    assert r.refused(r.action(second, "move", "/:g/a", exists="overwrite")) == Code.EXISTS
    r.ok(c.Remove(r.bob, path("g/a")))
    r.act(second, "move", "/:g/a", exists="overwrite")
    assert r.sizes("g") == {"a": second}


def test_several_users_can_update_a_file_that_a_rule_mirrors(r):
    set_up(r, PUSH, uploads=[("ann", "f/a"), ("bob", "f/a")])
    push(r, 1)
    push(r, 2)


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_a_push_neither_replaces_another_file_nor_is_superseded_by_it(r, first, second):
    set_up(r, PUSH)
    push(r, first)
    refusal = claim(r, second)
    assert f"a different file, from transfer {r.machine.events.get(first).facts['index']}" in refusal["error"]
    assert not refusal["final"]
    push(r, second, replaces=False)


def test_a_correction_supersedes_its_original_after_another_file_has_followed(r):
    set_up(r, PUSH, uploads=[("ann", "f/a"), ("ann", "f/a"), ("ann", "f/d/a")])
    push(r, 2)
    push(r, 3, replaces=False)
    assert claim(r, 1)["superseded"]


def test_a_later_rule_knows_the_path_that_was_uploaded(r):
    set_up(r, "move to=/:g/")
    r.rule("next", folders=["g"], actions=[{"line": PUSH}, {"line": "delete"}])
    r.act(1, "move", "/:g/a")
    push(r, 3)
    r.act(3, "delete")
    r.act(2, "move", "/:g/a")
    assert "a different file" in claim(r, 4)["error"]


@pytest.mark.parametrize("lines", [["move to=/:g/latest"], ["move to=/:g/{{sent_name}}"], ["move to=/:g/", "push"]])
def test_a_series_and_a_side_copy_are_replaced_but_stay_restorable(r, lines):
    set_up(r, *lines)
    for number in (1, 2):
        r.act(number, "move", "/:g/latest", exists="overwrite")
    assert (r.sizes("g"), r.kept("/:g", trash=True)) == ({"latest": 2}, [1])


def test_a_result_is_no_side_copy_because_its_source_is_moved(r):
    set_up(r, "decrypt to=/:g/", "move to=done/")
    r.convert(1, "/:g/a", 5, exists="overwrite")
    write = r.action(2, "write", "/:g/a", exists="overwrite", content=content(6), digest="d", placement=r.placement)
    assert r.refused(write) == Code.EXISTS


def test_the_source_of_a_pushed_series_stays_restorable_and_other_senders_wait(r):
    set_up(r, f"{PUSH} to=latest", "delete", uploads=[("ann", "f/a"), ("ann", "f/b"), ("bob", "f/c")])
    push(r, 1)
    r.act(1, "delete")
    push(r, 2)
    assert r.kept("/:f", trash=True) == [1] and "a different file" in claim(r, 3)["error"]
