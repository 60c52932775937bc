"""Resumable uploads by tus 1.0.0 (https://tus.io/protocols/resumable-upload).

    fields.py     parses the headers of requests
    handlers.py   translates requests into operations of files/resumable.py
    routes.py     mounts the handlers at a URL, and describes them in OpenAPI
"""
