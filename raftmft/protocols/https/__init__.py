"""The HTTPS server for users: the file API, resumable uploads, share links and the web client. See DESIGN.md."""
