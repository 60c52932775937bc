"""The actions that rules can perform, one module per kind. `kinds.py` lists them."""
