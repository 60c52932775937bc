"""Pull jobs, their runs, and the records of the remote files that they have taken. Requires feature level 12.

features/pulls/DESIGN.md explains how a file is taken exactly once.
"""
