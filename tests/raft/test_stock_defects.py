"""Every known defect of stock pysyncobj 0.3.17: that it is there still, and which tests show that it is not here.

The left column is what tests/support/raft/stock_defects.py shows on the stock library, the right one the tests of what
stands in its place (module and name; a test below checks that they exist, so that this table cannot rot).

Not in the table are those that were read and not run: that the stock admin verbs are open to anybody, that compaction
rewrites the journal in place, that the dump's member list beats the constructor's, that adding a method at an old
version renumbers all. Nothing of that code is ever reached here: no sockets, no serializer, no code versions of
pysyncobj's; the journal's compaction and the configuration are raftmft's own. The deadline that is checked before the
poll is the business of the pause guard ("a paused member").
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.raft.stock_library import stock

pytestmark = pytest.mark.slow

COVERED = {
    # pickle
    "a frame from the network is unpickled": [
        "raft.test_messages:test_a_pickle_bomb_does_nothing",
        "raft.test_engine:test_pysyncobj_is_pinned_and_patched",
    ],
    "a command is unpickled": [
        "raft.test_messages:test_a_pickle_bomb_does_nothing",
        "raft.test_engine:test_an_undecodable_entry_does_not_reach_the_state_machine",
    ],
    # the journal
    "the journal is never fsynced": [
        "raft.test_engine:test_votes_and_acknowledgements_are_sent_only_once_durable",
        "raft.test_journal:test_synced_entries_survive_any_power_cut",
    ],
    "a flipped bit loads silently": [
        "raft.test_journal:test_a_flipped_bit_before_the_last_batch_is_refused_and_nothing_changed"
    ],
    "a zeroed tail is an error or a wrong log": ["raft.test_journal:test_a_zeroed_tail_is_cut_off"],
    "an empty journal is a ValueError": ["raft.test_journal:test_an_empty_or_foreign_file_is_refused"],
    "a damaged term and vote are forgotten": [
        "raft.test_journal:test_a_flipped_bit_before_the_last_batch_is_refused_and_nothing_changed",
        "raft.test_engine:test_a_vote_is_kept_over_a_restart",
    ],
    "a journal cannot grow over 4 GiB": ["raft.test_journal:test_segments_behave_as_one_log"],
    # snapshots
    "a dump beside a longer journal empties it": [
        "raft.test_compaction:test_a_member_whose_state_is_lost_begins_with_its_checkpoint"
    ],
    "a damaged dump is swallowed, and the node leads": [
        "raft.test_snapshots:test_a_flipped_bit_anywhere_is_found",
        "raft.test_compaction:test_the_older_of_two_snapshots_replaces_a_damaged_one",
    ],
    # appending and acknowledging
    "a duplicate truncates": ["raft.test_engine:test_late_and_repeated_appends_change_nothing"],
    "a stale heartbeat truncates": ["raft.test_engine:test_late_and_repeated_appends_change_nothing"],
    "a stale heartbeat loses what it acknowledged": [
        "raft.test_engine:test_late_and_repeated_appends_change_nothing",
        "raft.test_engine:test_a_committed_entry_is_never_truncated",
    ],
    "an acknowledgement beyond the log counts": [
        "raft.test_engine:test_acknowledgements_count_in_their_own_term_and_within_the_log"
    ],
    "acknowledgements carry no term": [
        "raft.test_engine:test_acknowledgements_count_in_their_own_term_and_within_the_log",
        "raft.test_engine:test_a_higher_term_in_any_message_deposes_a_leader",
    ],
    # elections
    "one voter's repeated vote counts twice": ["raft.test_engine:test_a_repeated_vote_counts_once"],
    "a paused member disturbs a live leader": [
        "raft.test_engine:test_a_member_that_was_stopped_does_not_disturb_a_live_leader",
        "raft.test_quiet:test_a_paused_member_resumes_without_causing_an_election",
    ],
    "a member that was cut off raises terms": [
        "raft.test_elections:test_a_member_without_a_leader_sends_pre_votes_and_keeps_its_term",
        "raft.test_quiet:test_a_member_that_was_cut_off_for_minutes_comes_back_unnoticed",
    ],
    "a member that was cut off deposes the leader": [
        "raft.test_elections:test_a_leader_with_a_majority_refuses_votes_and_remains_leader",
        "raft.test_quiet:test_a_flapping_member_causes_no_election",
    ],
    "an isolated leader leads on for half a minute": [
        "raft.test_quiet:test_an_isolated_leader_steps_down_within_a_second_and_requests_end_in_time"
    ],
    # commands
    "an exception in apply wedges": [
        "raft.test_engine:test_an_exception_in_apply_propagates_without_an_outcome",
        "core.machine.test_state_machine:test_a_failing_handler_is_rolled_back_and_rejected_alike_everywhere",
    ],
    "a command that is sent again is applied again": [
        "raft.test_engine:test_forwarded_commands_are_appended_once_and_answered_once",
        "core.machine.test_state_machine:test_a_retried_command_is_applied_once_and_gives_the_same_outcome_byte_for_byte",
    ],
    "a command near a multiple of the batch size stalls": ["raft.test_engine:test_commands_of_any_size_get_through"],
    "a callback never fires": [
        "raft.test_quiet:test_an_isolated_leader_steps_down_within_a_second_and_requests_end_in_time",
        "raft.test_engine:test_a_failed_forward_ends_as_not_applied_or_outcome_unknown",
    ],
    # members and versions
    "two uncommitted membership changes are taken": [
        "raft.test_configuration:test_a_configuration_change_waits_until_the_previous_one_is_committed"
    ],
    "an unsupported version is skipped and all behind it is counted wrong": [
        "raft.test_engine:test_an_undecodable_entry_does_not_reach_the_state_machine"
    ],
}

__all__ = ["stock"]


@pytest.mark.parametrize("defect", COVERED)
def test_the_unpatched_library_still_has_the_defect(defect: str, stock: dict[str, bool]) -> None:
    assert stock[defect], "fixed upstream? Then what replaces it here may go"


def test_every_demonstrated_defect_is_mapped_to_tests(stock: dict[str, bool]) -> None:
    assert set(stock) == set(COVERED)


@pytest.mark.parametrize("test", sorted({test for tests in COVERED.values() for test in tests}))
def test_each_test_named_for_a_defect_exists(test: str) -> None:
    module, name = test.split(":")
    path = Path(__file__).parents[1] / f"{module.replace('.', '/')}.py"
    assert f"def {name}(" in path.read_text()
