"""raftmft: a managed file transfer cluster that runs as one program per host. DESIGN.md gives an overview."""

__version__ = "0.7.0"
