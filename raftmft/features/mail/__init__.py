"""The cluster's mail server, and the messages that the cluster sends itself. core/mail/ queues them."""
