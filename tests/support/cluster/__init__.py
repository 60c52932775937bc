"""Clusters of real node processes, and common steps on them."""
