"""Communication between members, on trio: mutual TLS links, gossip, chunk replication and repair, certificates."""
