"""The node's part of share links. core/links/ makes the decisions.

feature.py    creates the following, and adds them to the HTTPS port
proofs.py     tokens, proofs and codes
owners.py     creates, sends, lists and revokes a user's links
warnings.py   finds why a link may not work from outside
visitors.py   finds and unlocks a link, and counts its downloads
codes.py      issues one-time codes
"""
