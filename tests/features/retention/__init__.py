"""Tests of the API of retention."""
