"""Enforces retention policies and legal holds. This package owns the policy records, the retention clock, and the gate
that the file system calls for every change of a file. It must therefore not import the file system.
"""
