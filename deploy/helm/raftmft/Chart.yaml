apiVersion: v2
name: raftmft
description: An active-active managed file transfer cluster
type: application
# Both versions must equal raftmft.__version__, which tests/project/test_deploy.py checks.
version: 0.7.0
appVersion: "0.7.0"
