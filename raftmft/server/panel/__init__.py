"""The server side of the control panel: sign-in, live status and downloads. The browser code is in raftmft/web."""
