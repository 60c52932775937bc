"""raftmft: an active-active SFTP cluster that runs as one program per host. DESIGN.md gives an overview."""

__version__ = "0.4.0"
