"""Runs restores to a point in time on the node that receives the request. core/retention/restore has the theory."""
