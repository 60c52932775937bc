"""Administrator accounts, their sign-ins and API tokens."""
