"""The file system domain: directories, files, links, uploads, downloads and the references to content.

This package owns the commands that SFTP sessions propose, their handlers, and the tables of inodes, directory entries,
uploads, partial uploads and open reads. It stores only metadata: a file's content is a manifest that lists chunks.

Start with namespace.py, which resolves paths. An upload passes through uploads.py and then publish.py, and a download
through opens.py. content_registry.py lists every table, in any domain, that references content.
"""
