"""The entry point of supervisor.py for systemd. Installed units name this module, so it must keep its name."""

from raftmft.node.actions.supervisor import main

if __name__ == "__main__":
    main()
