"""`doctor` reports what a client sees of the server's TLS sessions."""

import pytest

from raftmft.errors import RaftmftError
from raftmft.protocols import tls_client_usage, tls_tickets
from raftmft.protocols.ftp.ticket_probe import ticket_faults
from raftmft.protocols.tls_contexts import Offer
from raftmft.server.doctor.tls_sessions import finding_of
from tests.support.https.certificates import issue


@pytest.mark.parametrize(("function", "effect"), [("set_lifetime", "120 minutes"), ("add_ticket", "no new ticket")])
def test_an_ineffective_openssl_call_is_reported_with_advice(monkeypatch, function, effect):
    monkeypatch.setattr(tls_tickets, function, lambda *arguments: arguments[-1])
    issued = issue(None, "a", "a.example")
    finding = finding_of("n2", {"faults": ticket_faults(Offer((issued.certificate + issued.key,)))})
    assert finding.verdict == "warning" and "n2" in finding.check
    assert effect in finding.found and "OpenSSL" in finding.advice


def test_a_missing_verification_callback_is_reported_although_tickets_work(monkeypatch):
    monkeypatch.setattr(tls_client_usage, "_binding", lambda: None)
    issued = issue(None, "a", "a.example")
    finding = finding_of("n2", {"faults": ticket_faults(Offer((issued.certificate + issued.key,)))})
    assert finding.verdict == "warning" and "clientAuth" in finding.found and "session" not in finding.found


def test_a_check_that_fails_is_not_a_success():
    with pytest.raises(RaftmftError) as failure:
        ticket_faults(Offer((b"",)))
    assert finding_of("n2", str(failure.value)).found.startswith("not checked: a test handshake failed")
