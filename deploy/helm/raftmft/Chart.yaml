apiVersion: v2
name: raftmft
description: An active-active SFTP cluster
type: application
# Both equal raftmft.__version__ (tests/test_deploy.py).
version: 0.3.0
appVersion: "0.3.0"
