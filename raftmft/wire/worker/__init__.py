"""The messages between a node and its workers, one module per subject. wire/link.py puts them into frames.

To add a message, define its class with `@message` in the module of its subject, send it with `link.request` or
`link.notify`, and mark the method that receives it with `@handles`. Both ends always run the same version, so fields
can be added, removed and reordered freely. A message's name appears in log lines and traces, so it should stay.
A request names its lane (lanes.py), unless it is an ordinary request of a session.
"""
