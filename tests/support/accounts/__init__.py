"""Sample accounts of other servers, and a real LDAP server."""
