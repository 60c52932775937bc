"""Cluster membership: admission, certificates, placement of chunks and feature levels."""
