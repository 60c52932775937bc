"""The process that pushes one file through a connection (main.py), and its deliveries by FTPS and S3."""
