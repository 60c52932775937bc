"""One package for each feature. A feature is declared in its feature.py, and listed in server/features.py."""
