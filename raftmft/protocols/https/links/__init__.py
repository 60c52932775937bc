"""Share links: /api/links for their owners (owners.py), and /s/TOKEN for their visitors (visitors.py)."""
