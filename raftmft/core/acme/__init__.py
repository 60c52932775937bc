"""The certificate that an ACME server issues for HTTPS and FTPS, its orders, and the limits on them."""
