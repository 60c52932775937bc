"""Who shares what, and within which limits: groups, folders, grants. All of it is of the fourth feature level."""
