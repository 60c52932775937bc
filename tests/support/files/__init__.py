"""The file layer over a real state machine and chunk store."""
