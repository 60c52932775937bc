"""An FTPS client: its control connection, its data connections, and the parsers of what a server sends."""
