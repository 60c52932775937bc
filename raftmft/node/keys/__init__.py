"""Secrets of the cluster as this node holds them: cluster key, SSH host keys, sealed seeds."""
