"""The node's part of share links. core/links/ makes the decisions.

    services.py   creates the following, and adds them to the HTTPS port
    proofs.py     tokens, proofs and codes
    owners.py     creates, lists and revokes a user's links
    warnings.py   finds why a link may not work from outside
    visitors.py   finds and unlocks a link, and counts its downloads
    mailer.py     sends one-time codes
"""
