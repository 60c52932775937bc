"""The part of a connection sheet that describes the exchange with one AS2 partner."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.as2.options import PATH, is_enabled, public_url
from raftmft.core.as2.profiles import Partner
from raftmft.core.as2.terms import NONE, Terms
from raftmft.core.identity.access.fields import Fields
from raftmft.core.machine.state_machine import Machine
from raftmft.core.protocols import AS2
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.as2_certificates import CERTIFICATE, described
from raftmft.text.amounts import size_text

PART = {
    "partner": str,
    "urls": [str],
    "our_id": str,
    "their_id": str,
    "certificates": [CERTIFICATE],
    "terms": [{"term": str, "value": str}],
    "warnings": [str],
}
Row = tuple[str, str]


def part_of(machine: Machine, partner: Partner, https_urls: list[str]) -> Fields:
    """Returns the shape PART. `https_urls` are the cluster's."""
    identity = machine.as2.profiles.identity_of(partner)
    public = public_url(machine.options)
    return {
        "partner": partner.name,
        "urls": [public] if public else [url + PATH for url in https_urls],
        "our_id": identity.as2_id,
        "their_id": partner.as2_id,
        "certificates": described(identity, now_ms()),
        "terms": [{"term": term, "value": value} for term, value in _terms(machine, partner)],
        "warnings": list(_warnings(machine, partner, https_urls)),
    }


def sections_of(part: Fields) -> Iterator[tuple[str, list[Row], list[str]]]:
    """Yields the title, the rows and the further lines of each section of the text."""
    yield (
        f"AS2 between {part['their_id']} and {part['our_id']}",
        [
            *(("Alternative URL" if at else "Our URL", url) for at, url in enumerate(part["urls"])),
            ("Our AS2 ID", part["our_id"]),
            ("Your AS2 ID", part["their_id"]),
            *((one["term"], one["value"]) for one in part["terms"]),
        ],
        [],
    )
    for one in part["certificates"]:
        signs = {"active": "now", "scheduled": f"from {one['active_from']}"}.get(one["state"], "only MDNs at present")
        yield (
            f"Our AS2 certificate {one['fingerprint'][7:15]}",
            [
                ("Subject", one["subject"]),
                ("Fingerprint", one["fingerprint"]),
                ("Serial number", one["serial"]),
                ("Valid", f"{one['valid_from'][:10]} to {one['expires'][:10]}"),
                ("We sign with it", signs),
                ("You can encrypt to it", "now; it then also signs our MDN"),
            ],
            ["", *one["pem"].splitlines()],
        )


def _terms(machine: Machine, partner: Partner) -> Iterator[Row]:
    if partner.user:
        need = {True: "optional", False: "required"}
        is_legacy = partner.legacy_algorithms
        yield "Signature", f"{need[partner.allow_unsigned]}: SHA-256, SHA-384, SHA-512" + ", SHA-1, MD5" * is_legacy
        yield "Encryption", f"{need[partner.allow_unencrypted]}: AES-256, AES-192, AES-128" + ", 3DES" * is_legacy
        yield "Compression", "optional"
        yield "Maximum message size", size_text(partner.max_size)
        # The query may contain a token, and viewers can read the sheet.
        later = partner.mdn_url and f", or asynchronous to {partner.mdn_url.partition('?')[0]}"
        yield "Receipt (MDN)", f"signed on request; synchronous{later}"
    else:
        yield "Your messages", "not accepted; we only send"
    for connection in filter(None, map(machine.connections.get, machine.as2.profiles.used_by("partner", partner.name))):
        terms = Terms.of(connection.spec)
        mdn = "no" if terms.mdn == NONE else f"{'an unsigned' if terms.unsigned_mdn else 'a signed'} {terms.mdn}hronous"
        yield "Our messages", f"{terms.protection}; we request {mdn} MDN"
    for one in described(partner, now_ms()):
        yield "Your certificate", f"{one['fingerprint']}, until {one['expires'][:10]}"


def _warnings(machine: Machine, partner: Partner, https_urls: list[str]) -> Iterator[str]:
    if not is_enabled(machine.options) or not https_urls:
        yield "nothing can be received by AS2 unless the option as2.enabled is on and the members have an HTTPS port"
    elif not public_url(machine.options):
        yield "the AS2 URLs are the members' own; to give partners another, set the option as2.url"
    if partner.user and not machine.profiles.allows_protocol(partner.user, AS2):
        yield f"the user {partner.user} may not use AS2; see raftmft user show --effective"
