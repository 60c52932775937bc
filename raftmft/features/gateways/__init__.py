"""Gateways: their administration, and the links that each member keeps to them."""
