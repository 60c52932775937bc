"""Keys and secrets on a node: the cluster key, SSH host keys, the vault, users' public keys and password hashes."""
