"""LDAP and Active Directory: who vouches for users that are not kept here."""
