"""Imports of users, for `raftmft user import` and the panel. Nothing here opens a file.

A reader for each file format fills `Findings`, which a node compares with its records (reconciling.py).
"""
