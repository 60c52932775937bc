"""Owns SSH host keys, user certificate authorities, one-time codes and address bans.

It also parses and checks public keys, user certificates, user names and passwords.
"""
