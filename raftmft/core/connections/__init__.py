"""Connections: partners' servers with their logins, which rules and jobs refer to by name.

This package stores a connection's definition and its sealed secrets, and interprets only its `url`. The node validates
the rest (features/connections/model.py). A connection cannot be removed while anything refers to it. Requires feature
level 12.
"""
