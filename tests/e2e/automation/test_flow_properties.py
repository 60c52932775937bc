"""One seed of the soak `flows`."""

from tests.soaks.flow_rounds import run_round


def test_every_file_is_delivered_or_reported_the_last_version_wins_and_markers_follow_their_data(cluster, tmp_path):
    run_round(cluster, tmp_path, seed=0)
