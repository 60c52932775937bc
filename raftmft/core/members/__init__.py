"""The members domain, which owns the member list, boot epochs, join tokens and the members' certificates.

It also decides where chunks are placed, and applies cluster key rotations, recoveries and feature level upgrades.
"""
