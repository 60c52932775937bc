"""The cluster's own mail, such as invitations and the messages of links. Requires feature level 13.

    server.py   the mail server of the cluster
    outbox.py   queues messages as events, which features/rules/delivery.py delivers
    backlog.py  finds the messages that need attention
    limits.py   limits the messages of each user and to each address

A message is queued by the command that causes it, so neither exists without the other.
"""
