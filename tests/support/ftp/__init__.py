"""An FTP client and a relaying node for tests of the FTP server."""
