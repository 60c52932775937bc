"""The checks of the HTTPS port, and of the certificate that it shares with FTPS."""

from __future__ import annotations

from urllib.parse import urlsplit

from raftmft.node.api.finding import PROBLEM, WARNING, Finding, judged
from raftmft.node.listener.https_certificate import ACME
from raftmft.node.listener.ports import ClientPorts
from raftmft.server.doctor import host


def examine(ports: ClientPorts) -> list[Finding]:
    """Returns the findings for this node's certificate. There are none while those ports are off."""
    certificate = ports.certificate
    problem = ports.certificates.problem
    findings = []
    if problem:
        advice = (
            "see raftmft https acme show"
            if ports.certificates.is_acme_problem
            else "correct the files; the node loads them within 5 seconds"
        )
        findings.append(
            Finding(f"{ports.certificate_protocol} port", PROBLEM if certificate is None else WARNING, problem, advice)
        )
    if certificate is None:
        return findings
    if certificate.source != ACME:  # Its feature reports a late renewal, whatever the lifetime is.
        findings.append(
            host.validity(
                f"{ports.certificate_protocol} certificate",
                certificate.validity,
                "renew the certificate that https_certificate names",
            )
        )
    if certificate.rsa is not None:
        findings.append(
            host.validity(
                "RSA certificate", certificate.rsa.validity, "renew the certificate that https_rsa_certificate names"
            )
        )
        if missing := [name for name in certificate.names if not certificate.rsa.covers(name)]:
            findings.append(
                Finding(
                    "RSA certificate names",
                    WARNING,
                    f"it is not valid for {', '.join(missing)}",
                    "get one with the names of https_certificate",
                )
            )
    if certificate.is_from_site and (public := urlsplit(ports.public_url).hostname):
        is_covered = certificate.covers(public)
        findings.append(
            judged(
                "HTTPS name",
                f"the certificate is {'' if is_covered else 'not '}valid for {public}",
                "get a certificate for that name, or correct https.public_url",
                warning=not is_covered,
            )
        )
    return findings
