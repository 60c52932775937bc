"""The list of benchmarks. The benchmark `some-name` of a subject is the module `bench.SUBJECT.some_name`."""

from __future__ import annotations

DEFAULT = "compare"

BENCHMARKS = {
    "transfer": {
        "compare": "Transfers, `apply` and import time, compared with a release, sshd and GlusterFS (the default)",
        "https": "Speed, CPU time and memory of transfers by HTTPS, compared with SFTP and nginx",
        "as2": "CPU time and memory of a large AS2 message, compared with an HTTPS upload",
        "ftps": "Speed and CPU time of transfers by FTPS, compared with SFTP and vsftpd",
        "gateway": "CPU time of a gateway compared with HAProxy, and its memory with 2,000 connections",
        "web-listing": "Time until the web client shows, sorts and filters a folder of 10,000 files",
        "file-search": "Time to find a name among 100,000, compared with find, and the delay of other requests",
        "small-files": "Rate, latency, CPU time, commits and syncs for 4 KiB files, compared with sshd",
        "file-cost": "Python calls, Raft entries, messages, thread sleeps and CPU time per small file, by process",
        "file-import": "Rate and memory of `file import` and of its repeat, compared with `sftp put -r`",
        "encryption": "Throughput with and without encryption at rest",
        "deduplication": "Bytes written and CPU time when the same content is uploaded again",
        "memory": "Peak memory of a node and its workers during large transfers",
        "huge-file": "Time and memory of each operation on a sparse 1 TiB file",
        "checkpoints": "Index data that the checkpoints of a very large upload write",
        "slow-uploads": "Bytes that each member writes for uploads over slow lines",
        "bandwidth": "Accuracy of bandwidth limits across three nodes, also during faults",
    },
    "raft": {
        "commits": "Commit rate, latency and CPU time",
        "etcd-commits": "Commits, compared with etcd",
        "etcd-reads": "Linearizable reads, compared with etcd",
        "catch-up": "Commit latency while a paused follower catches up",
        "snapshots": "Commit latency during snapshots, and startup time, with a million files",
    },
    "storage": {
        "growth": "Cost of a change, event loop stalls and memory with millions of files; repair of small files",
        "chunk-store": "Write and read rate of the chunk store, compared with plain file I/O",
        "index-memory": "Memory, writes, lookup time and start of the chunk index",
        "sweep": "CPU time to find unreferenced chunks",
        "reclaim": "Time to free the disk space of deleted chunks",
        "overwrites": "Disk usage while files are overwritten continuously",
        "scrub": "Speed and CPU time of verifying all chunks on a disk",
        "backup": "Backup and restore compared with restic, client throughput meanwhile, and a second site",
    },
    "cluster": {
        "scaling": "Throughput and CPU time by process with 3, 5 and 9 nodes that have equal CPU quotas",
        "failover": "How long writes pause when the leader is killed",
        "round-trips": "Consecutive round trips between members for each operation, beside the latest release",
        "slow-disk": "Pause and rate of the other members' clients while one member's disk is slow or hung",
        "distance": "Rate of near clients while one member is 100 ms away, or on a line of 10 Mbit/s",
        "two-sites": "Pause of uploads when one of two sites dies, and their rate with 10 ms between the sites",
        "overload": "Changes of leader and of health during ten minutes of overload without a fault",
        "rolling-upgrade": "Failed uploads during a rolling upgrade and rolling restarts",
        "repair": "How fast a member that lost its disk gets its copies back",
        "replication": "Throughput and CPU time of storing three copies, without SSH",
        "links": "Throughput and CPU time of a TLS link between members",
        "load-balance": "How evenly sessions are distributed, and how gossip scales (simulated)",
    },
    "tenants": {
        "site": "Cost and latency of the visits of 1,000 partners, a rush of logins, and slow uploads",
        "many-users": "Login and configuration times with 10,000 users",
        "partners": "Longest step of the event loop with 10,000 partners that have one item of each kind",
        "user-import": "Time to import 200 users from each kind of source",
        "ldap-login": "Login time with a healthy, slow or failed LDAP server",
        "rules": "Cost of a webhook rule, and event delivery while nodes are killed",
    },
    "automation": {
        "workflows": "Rules, pushes, pulls and bulk commands, compared with rclone, gpg and other tools",
    },
    "admin": {
        "audit-log": "Size, query time and proof time of an audit log with ten million records",
        "transfer-search": "Build time, size and search times of the transfer index with ten million records",
        "panel": "Response times of the control panel and /metrics with a large state",
        "overview": "Time until the panel's overview shows with ten million transfers",
        "hardening": "Algorithms, refused requests and login limits, compared with sshd",
        "single-file": "Size, first start, commands and transfers of the single file, compared with pip's installation",
    },
}

MODULES = {
    name: f"bench.{subject}.{name.replace('-', '_')}" for subject, summaries in BENCHMARKS.items() for name in summaries
}
