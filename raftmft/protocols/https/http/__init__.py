"""HTTP/1.1 on a TLS stream: requests, replies, routing and limits. Nothing here knows about files or users."""
