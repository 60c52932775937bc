"""The entry point of `python -m raftmft`."""

from raftmft.interpreter import restrict_search_path


def _run() -> None:
    restrict_search_path()  # before any library is imported
    from raftmft.cli.main import main

    main()


_run()
