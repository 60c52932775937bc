apiVersion: v2
name: raftmft
description: An active-active SFTP cluster
type: application
version: 0.1.0
appVersion: "0.1.0"
