"""The data connections of an FTPS client, and the parsers of what a server sends. remote/ftps.py uses them."""
