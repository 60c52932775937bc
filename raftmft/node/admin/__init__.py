"""The admin API and its HTTP server. api.py is the framework, and each area of the API has a module of its own."""
