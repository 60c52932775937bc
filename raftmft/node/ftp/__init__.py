"""The node's side of FTPS: logins and the workers' settings. The listener is in node/listener/."""
