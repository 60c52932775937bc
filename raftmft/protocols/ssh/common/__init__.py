"""Code that sftp/ and scp/ share. They import it, whereas the server imports them."""
