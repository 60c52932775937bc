"""The cluster's configuration as one document, for `raftmft export` and `raftmft apply`. This package runs in a thread.

node/config/stored.py reads the configuration, model.py writes it as a document, and left_out.py lists what a document
cannot contain. planning.py compares a document with the stored configuration and fills a ConfigPlan. The sections
themselves belong to the features.

Secrets are never exported; the document has references in their place. A secret that is unavailable never weakens a
protection. The stored secret is kept if there is one. Otherwise the resource is created in a state in which it
authenticates nobody and passes no file, with a warning that names the file or variable to provide.
"""
