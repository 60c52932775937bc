"""Finds the placeholders of a pull job that are taken literally. Only its marker can have any that are replaced."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.pulls.jobs import NAME_PLACEHOLDER, STEM_PLACEHOLDER, JobSettings
from raftmft.node.config.view import ConfigView
from raftmft.text.placeholders import in_path, in_text


def literal_placeholders(settings: JobSettings) -> Iterator[str]:
    """Yields a line for each."""
    for field, directory in (("from", settings.source), ("to", settings.target), ("move_to", settings.move_to)):
        for found in in_path(directory):
            advice = "write the user's name itself" if found.meaning == "user" else "write a fixed directory"
            yield found.problem(f"the job's field {field}", f"a job's directories have no placeholders, so {advice}")
    for found in in_text(settings.patterns):
        yield found.problem("the job's field names", "write * for the part that changes")
    for found in in_path(settings.marker.replace(NAME_PLACEHOLDER, "-").replace(STEM_PLACEHOLDER, "-")):
        yield found.problem("the job's field marker", f"write {NAME_PLACEHOLDER} or {STEM_PLACEHOLDER}")


def check_no_new(before: JobSettings | None, settings: JobSettings) -> None:
    """Raises ValueError if a job has such a placeholder that it did not have before."""
    for line in literal_placeholders(settings):
        if before is None or line not in literal_placeholders(before):
            raise ValueError(line)


def stored_placeholders(view: ConfigView) -> Iterator[tuple[str, str, str]]:
    """See `Feature.stored_placeholders`."""
    return (("job", job.name, line) for job in view.pulls.jobs() for line in literal_placeholders(job.settings))
