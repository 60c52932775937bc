"""The file system: names, uploads, downloads and references to content."""
