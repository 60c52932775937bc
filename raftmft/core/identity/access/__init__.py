"""Access control: the fields of users, groups and folders, and the views, rights and limits that follow from them.

The file system consults this package for every operation, so it must not import `core.fs`. Groups, folders and grants
require feature level 4.
"""
