"""Authenticates users against LDAP and Active Directory."""
