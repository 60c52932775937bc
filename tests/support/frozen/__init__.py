"""Frozen data directories and backups of each release. README.md describes them."""
