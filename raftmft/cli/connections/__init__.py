"""Commands for connections to partners' servers."""
