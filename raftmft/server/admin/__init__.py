"""Assembles the admin API, and has its operations on the cluster itself, one module for each area."""
