"""Connections to partners' servers: their stored form, their endpoints, and their tests."""
