"""Each text column of the state is either translated by a rename, or known not to need that."""


def columns(text):
    return {f"{table}.{column}" for table, *names in map(str.split, text.split(";")) for column in names}


TRANSLATED = columns("""
    as2_partners spec; withdrawals name;
    account_names name; arrivals file user; batches directory; downloads user; ended_links name location;
    event_files facts; event_results facts; events facts lane source; expectation_progress last_file; expectations spec;
    grants name path subdirectory; guesses user; held user; holds path; keeper_requests subject what; kept path;
    memberships user; misses user file; opens user; policies path; pull_jobs settings location; rule_marks subject;
    rule_specs spec; terms name fields; unclosed facts; uncollected file uploader; users name; wrong_secrets user""")
HISTORICAL = columns("""
    audit user path target outcome; api_keys created_by; password_tokens created_by; imported_accounts name record;
    removed_senders name profile; former_groups name groups; withdrawals field item;
    reported_bans failed; misses text resolution; miss_notices news; expectation_progress too_small;
    held uploader; pull_files detail target; pull_runs report; destinations files subjects; login_refusals typed;
    past_grants holder grants; past_groups groups""")
"""These record what was true at the time."""
NEVER_A_USER = set(
    """
    actor added_by address digest email emails error fingerprint hash host issuer key kind member method mode network
    password_hash plan protocol reason role rule state ticket token_hash""".split()
)
UNRELATED = columns("""
    admin_tokens name; admins name subject invitation; api_keys name secret_hash; arrivals name;
    as2_messages connection direction partner our_id their_id message_id mic name detail protection outcome;
    as2_contents withheld; as2_identities name as2_id spec; as2_partners name as2_id identity; as2_series partner;
    attempts sender software replacer; backup_jobs target arguments result;
    backup_targets name settings owner good_snapshot errors damaged; certificates name;
    connection_uses name purpose; connections name spec; deliveries temporary; departures selector;
    destinations name result paused_by;
    exclusions content path;
    digest_cursors name key1 key2 key3 key4; downloads progress; events progress destination awaits records hold;
    expectation_progress name names label; expectations name; folders name; gateways name pool;
    grants folder at rights; former_subdirectories folder subdirectory;
    held passed; holds name; host_keys line; imported stamp; keeper_requests proofs keeper; keepers name proof;
    link_contents path; link_details message; link_pending name; link_recipients mail_problem; link_uses name path;
    lookups name; members id name version home_mode zone; memberships of_group; misses name names;
    missing_files marker; event_counts destination;
    open_journals id name; opens path; own_keys sources; password_tokens sent_to mail_state; plans code;
    policies archive; provider client_id scope claim grants; pull_jobs name former_connections; reference_log echo;
    removed_pull_jobs name connection patterns;
    restored_trees snapshot; resumable link metadata; revoked_proofs authority what; rules name;
    sendings deleting protections; sessions client source; settings value; share_link_codes code_hash;
    share_link_downloads visitor received; sign_ins name; syslog ca format; tokens token; uncollected name;
    user_cas name line; user_keys line sources; user_subjects subject;
    user_provider client_id scope claim groups_claim group_map;
    visitor_sessions visitor name; visitor_uploads source visitor; writers id; local_failures service detail""")


def test_no_column_can_store_a_user_name_unnoticed(w):
    stored = {
        f"{table}.{column}"
        for table, column in w.machine.catalog.rows(
            "SELECT t.name, c.name FROM sqlite_master t, pragma_table_info(t.name) c WHERE t.type = 'table' AND "
            "c.type IN ('TEXT', '')"
        )
        if column not in NEVER_A_USER
    }
    assert stored == TRANSLATED | HISTORICAL | UNRELATED, (
        "if a new column can contain a user name or a location, translate it in core/renaming/; then list it here"
    )
