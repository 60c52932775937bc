"""The rules domain: automation rules and the queue of their events. Requires feature level 5.

This package owns the commands and tables for rules and events. It stores the rules (registry.py), creates an event in
the same log entry as the operation that causes it (triggers.py), and tracks the progress of each event (events.py). The
subpackage `actions` applies the actions on files in the cluster. All other actions run on the node.
"""
