"""Authentication: passwords, one-time codes, LDAP, OpenID Connect, and the limits on sessions."""
