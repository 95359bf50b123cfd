//! Golden scripts of transitions. Each file shows one behaviour, with the commands at the top and
//! the answers below.
//!
//! The language is defined in `script`. After a change, `UPDATE_GOLDENFILES=1 cargo test` rewrites
//! the answers. Check the difference, and keep only what the rules explain. The script of a fixed
//! bug is named `regression_…`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test says by a panic that it failed"
)]

mod script;

/// Defines one test for each script, with its name.
macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            goldenscript::run(&mut script::Machine::default(), golden().join(stringify!($name)))
                .unwrap();
        })*

        #[test]
        fn every_script_is_run() {
            let files = std::fs::read_dir(golden()).unwrap();
            let mut found: Vec<_> =
                files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
            found.sort();
            assert_eq!(found, [$(stringify!($name)),*]);
        }
    };
}

fn golden() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

// Sorted by file name.
scripts! {
    a_change_of_a_credential_that_is_sent_again_changes_nothing,
    a_crash_holds_a_record_for_one_lease_not_for_its_ttl,
    a_deadline_has_passed_at_its_own_millisecond,
    a_hand_over_in_a_manual_scope_waits_for_the_next_acquire,
    a_late_release_does_not_free_the_next_holders_record,
    a_late_request_changes_nothing,
    a_lease_can_be_extended_again_and_again,
    a_lease_of_zero_is_refused_and_none_is_the_default,
    a_payload_over_the_limit_is_refused_and_the_lease_stays,
    a_purgeable_record_is_absent_for_every_operation,
    a_quota_refuses_new_records_and_nothing_else,
    a_refusal_changes_no_record_but_moves_the_clock,
    a_renewal_restarts_the_ttl,
    a_restored_snapshot_goes_on_as_if_nothing_had_happened,
    a_rotation_ends_earlier_secrets_after_the_overlap,
    a_short_lease_is_kept_exactly,
    a_steal_replaces_the_fingerprint,
    a_token_of_another_name_is_never_accepted,
    abandon_answers_by_what_the_record_is,
    acquire_answers_by_what_the_record_is,
    an_abandoned_record_of_a_manual_scope_waits_for_an_operator,
    an_empty_state_has_a_snapshot,
    an_erase_of_many_keeps_what_runs_and_what_came_later,
    an_expired_credential_is_absent,
    an_expired_lease_still_belongs_to_its_holder,
    an_operator_forgets_a_result_and_the_action_runs_again,
    attempts_holders_and_fingerprints_have_limits,
    commands_of_one_entry_share_the_clock_and_see_each_other,
    complete_answers_by_what_the_record_is,
    completing_again_keeps_the_first_result,
    durations_out_of_bounds_are_refused_and_large_ones_do_not_wrap,
    every_duplicate_sees_the_first_token_and_completion,
    expiry_needs_no_purge,
    extend_answers_by_what_the_record_is,
    extend_never_shortens_a_lease,
    extend_revives_an_expired_lease_that_nobody_stole,
    fingerprints_are_compared_when_both_sides_carry_one,
    get_answers_by_what_the_record_is,
    names_have_limits_and_are_compared_byte_for_byte,
    no_payload_is_not_an_empty_payload,
    purge_answers_by_what_the_record_is,
    purge_deletes_the_oldest_deadlines_first,
    purge_keeps_a_long_action_whose_heartbeat_is_alive,
    quotas_of_prefixes_are_shared_and_survive_a_snapshot,
    release_answers_by_what_the_record_is,
    sums_of_times_saturate,
    the_clock_never_goes_back,
    the_last_admin_that_does_not_expire_cannot_be_revoked,
    the_longest_match_of_steal_policies_counts,
    the_same_attempt_gets_the_same_token,
    the_ttl_counts_from_the_acquire_and_again_from_the_completion,
    tokens_and_purge_limits_have_bounds,
    tokens_increase_over_release_purge_and_snapshot,
}
