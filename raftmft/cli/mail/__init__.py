"""The command for the cluster's mail server."""
