"""The process that pushes one file through a connection, and its link to the node."""
