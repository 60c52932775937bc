"""Rules deliver corrections, batches and bad files during outages and kills. The soak `site` is the long form."""

from tests.support.rules.flow_round import run_round


def test_every_file_is_delivered_or_reported_the_last_version_wins_and_markers_follow_their_data(cluster, tmp_path):
    run_round(cluster, tmp_path, seed=0)
