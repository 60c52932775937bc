"""The audit log as a node packs it, signs it and sends it on."""
