"""The audit domain, which owns the hash-chained audit log, its packs, its signing key and its syslog receiver.

It also provides queries, Merkle proofs and export formats for audit records.
"""
