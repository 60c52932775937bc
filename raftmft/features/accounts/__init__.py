"""The administration of users, groups, folders and credentials, their import, and users' self-service."""
