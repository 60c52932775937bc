"""Resumable uploads by tus 1.0.0 (https://tus.io/protocols/resumable-upload).

checksums.py  decides which checksums describe the whole file, and keeps those with the upload
fields.py     parses the headers of requests
handlers.py   translates requests into operations of files/resumable.py
routes.py     mounts the handlers at a URL, and describes them in OpenAPI
"""
