"""`status --wait` when the quorum is lost between the readiness probe and the status request."""

from types import SimpleNamespace

import pytest

from raftmft.cli.cluster.status import status
from raftmft.cli.common.exit_codes import NO_QUORUM, SUCCESS


@pytest.mark.parametrize(
    ("wait", "timeout", "code"), [("ready", None, SUCCESS), ("ready", 0, NO_QUORUM), (None, None, NO_QUORUM)]
)
def test_waiting_continues_until_the_timeout_if_the_quorum_is_lost_after_the_probe(wait, timeout, code, capsys):
    verdicts = iter(("no-quorum", "ok"))
    client = SimpleNamespace(
        call=lambda *_: {}, get=lambda _: dict.fromkeys(("verdict", "availability"), next(verdicts))
    )
    assert status.callback(client, "json", wait, timeout, False) == code
    assert capsys.readouterr().out.count("verdict") == 1
