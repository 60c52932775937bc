"""Owns administrator accounts, their sign-ins to the control panel, the identity provider and admin API tokens."""
