"""Certificates for HTTPS and FTPS from a CA that speaks ACME (RFC 8555). core/acme/ decides when to order one."""
