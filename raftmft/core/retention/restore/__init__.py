"""Restores a file or a tree to a point in time. Requires feature level 9.

A *source* supplies the *wanted* entries (entries.py): past.py reads them from a tree's history, and a backup supplies
them from a snapshot. planner.py compares them with the current tree, outside the state machine, and writes the *steps*
into a temporary database (plan.py). The node proposes one command for each step, and handlers.py applies it. A command
names the inode that the plan saw, so nothing that has changed in the meantime is replaced. No progress is stored: after
an interruption, a new plan contains exactly the steps that remain.
"""
