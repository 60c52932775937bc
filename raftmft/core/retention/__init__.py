"""The retention domain: expiry, versions, trash, write-once periods and legal holds (docs/recovery/retention.md).

This package owns the commands and tables for policies, holds, keepers and kept content. Its top-level modules are built
on the file system: they apply administrators' commands (management.py), expire files and restore them. The subpackage
`enforcement` is below the file system, which calls it for every change of a file.
"""
