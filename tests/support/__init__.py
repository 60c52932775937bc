"""Everything that tests share: fixtures, fakes, clients and models. Nothing here imports a test module."""
