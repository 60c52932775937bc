"""The framework of the admin API and its HTTP server. The operations are in server/admin/ and in the features."""
