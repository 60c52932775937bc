"""The entry point of node/egress/supervisor.py for systemd.

Installed units name this module, so it must keep its name.
"""

from raftmft.node.egress.supervisor import main

if __name__ == "__main__":
    main()
