"""The identity domain, which owns users, groups, folders, grants, credentials, sessions and administrators.

It also applies changes to their configuration, either in one log entry or as a plan of several steps.
"""
