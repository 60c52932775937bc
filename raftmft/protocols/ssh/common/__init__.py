"""What sftp/ and scp/ share. It is below both, while the server is above both."""
