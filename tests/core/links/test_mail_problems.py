"""What the owner of a link learns about its mail, and the international addresses of links and users."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.access import fields
from raftmft.core.levels import RELEASE_0_4
from raftmft.core.mail.outbox import ADDRESS, NEEDS_UTF8, UNEXPLAINED, message_of
from raftmft.core.rules.store import MAIL
from raftmft.core.state import Refuse
from tests.support.core.links_world import HERE, Linking

pytestmark = pytest.mark.slow
JORG = "jörg@example.org"
ANN = "Annä@example.com"


@pytest.fixture
def w():
    w = Linking(":memory:")
    w.do("set user ann", email=ANN)
    return w


def newest(w):
    return w.machine.events.page(rule=MAIL)[0]


def fail(w, cause, delay_ms=0):
    event = newest(w)
    w.ok(c.EventProgress(event.id, event.turn, cause))
    w.ok(c.EventAttempt(event.id, event.turn, "a reply", delay_ms))


@pytest.mark.parametrize(
    ("cause", "says"),
    [
        (ADDRESS, "refused this address"),
        (NEEDS_UTF8, "international"),
        (UNEXPLAINED, "or the server's settings"),
        ("", "An administrator"),
    ],
)
def test_only_a_reply_about_the_mailbox_blames_the_address(w, cause, says):
    link = w.send("out/a", JORG)
    problem = w.machine.share_links.mail_problems.of
    assert not problem(link, JORG)
    fail(w, cause, 1000)
    assert "tried again" in problem(link, JORG)
    fail(w, cause)
    assert says in problem(link, JORG) and message_of(newest(w)).to == ANN
    assert w.machine.rules.counts()["failed"] == (not cause)


def test_the_owner_is_told_that_the_address_for_a_code_is_wrong(w):
    w.ok(c.ShareLinkCodeSend(w.link("out/a", emails=(JORG,)), "id-n1", HERE, JORG, "hash", b"sealed"))
    fail(w, ADDRESS)
    assert message_of(newest(w)).values["facts"] == [["undelivered", JORG, ""]]


def test_an_international_address_identifies_its_user_and_needs_level_14(w):
    assert w.machine.catalog.user_for_sign_in("ANNA\u0308@example.com") == "ann"
    with pytest.raises(Refuse, match="is not an email address"):
        fields.check(fields.USER, {"email": JORG}, RELEASE_0_4)
