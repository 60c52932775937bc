"""The soak `deploy`: the manual's commands under real systemd, Compose and Kubernetes, in private namespaces."""
