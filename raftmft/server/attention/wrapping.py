"""Reports why a stolen disk still reveals files in a cluster where some members have wrapped their keys."""

from __future__ import annotations

from raftmft.node.api.attention import AttentionEntry, named, only
from raftmft.node.members.facts import StatusFacts
from raftmft.server.doctor.wrapping import ENCRYPT_COMMAND, by_wrapping


def wrapping_attention(facts: StatusFacts) -> list[AttentionEntry]:
    """Returns no entries unless a member is wrapped."""
    wrapped, plain = by_wrapping(facts)
    entries = []
    if wrapped and plain:
        text = (
            f"The keys of {named('member', plain)} are not wrapped, so a stolen disk there reveals the cluster key "
            "and the files. Set wrap_secret in raftmft.toml on each host."
        )
        entries.append(AttentionEntry("unwrapped-keys", len(plain), text, "raftmft doctor", only(plain)))
    if wrapped and not facts.encrypts_content:
        text = "content.encryption is off, so a stolen disk reveals new files even if its keys are wrapped."
        entries.append(AttentionEntry("unencrypted-content", 1, text, ENCRYPT_COMMAND))
    return entries
