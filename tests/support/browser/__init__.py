"""Operates the panel and the web client in Chromium."""
