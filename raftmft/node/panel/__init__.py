"""The node's side of the control panel: signing in, live news, downloads. What browsers run is in raftmft/web."""
