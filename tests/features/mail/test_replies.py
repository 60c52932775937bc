"""The classification of the replies of Microsoft 365, Gmail, Amazon SES and Postfix."""

import pytest

from raftmft.core.mail.outbox import ADDRESS, UNEXPLAINED
from raftmft.features.mail.replies import ACCOUNT, DATA, MAIL, RCPT, classify


@pytest.mark.parametrize(
    ("stages", "replies", "verdict"),
    [
        (
            [MAIL, RCPT, DATA],
            "554 5.2.0, 550 5.4.5, 550 5.1.8, 550 5.1.90, 432 4.3.2, 550 5.2.251, 454",
            (ACCOUNT, False),
        ),
        ([DATA], "554 5.2.2, 550 5.7.236, 550 5.7.705", (ACCOUNT, False)),
        ([RCPT], "550 5.1.1, 550 5.1.10, 553 5.1.3, 552 5.2.2, 550 5.4.1, 501", (ADDRESS, True)),
        ([RCPT], "550, 553, 550 5.1.8.1", (UNEXPLAINED, True)),
        ([RCPT], "450 4.1.2, 450 4.2.0, 452 4.2.2", (ADDRESS, False)),
        ([RCPT], "554 5.7.1, 454 4.7.1, 550 5.1.0, 504 5.5.2, 451 4.3.0, 452", ("", False)),
        ([DATA], "451 4.7.1, 451", ("", False)),
        ([DATA], "554 5.7.1, 552 5.3.4, 550, 554", ("", True)),
    ],
)
def test_replies_are_classified_by_stage_and_code_regardless_of_their_text(stages, replies, verdict):
    for stage in stages:
        for reply in replies.split(", "):
            for words in ("", " unknown user", " sender may not relay"):
                assert classify(stage, int(reply[:3]), reply[4:] + words, "a@example.org") == verdict, (stage, reply)


def test_an_incomplete_domain_is_a_typo():
    assert classify(RCPT, 504, "5.5.2 need fully-qualified address", "a@example") == (ADDRESS, True)
