"""What makes the audit log evidence: its packs, its tree of hashes, and the forms in which others read it."""
