"""Clients of other servers, and the TLS settings that they share."""
