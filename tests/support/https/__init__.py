"""A server, requests and certificates for tests of the HTTPS port."""
