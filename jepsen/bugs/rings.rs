//! The tests that must find each seeded bug. For every bug this is the fastest test that finds it.
//! For bugs that users would notice, it is also a run of real processes.

/// A test that must find a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ring {
    /// A test in one process, by its package, target and name. Its result depends on `TENURE_SEED`,
    /// or on the order in which threads run.
    Drawn(&'static str, &'static str, &'static str),
    /// A test in one process with the same result each time. It is tried once.
    Fixed(&'static str, &'static str, &'static str),
    /// A run of `jepsen/run` with these arguments.
    Run(&'static str),
}

/// A seeded bug.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bug {
    /// The bug's number in `seeded.patch`.
    pub(crate) number: u8,
    /// The bug's name in `TENURE_SEEDED_BUG`.
    pub(crate) name: &'static str,
    pub(crate) rings: &'static [Ring],
}

const WALK: Ring = Ring::Drawn(
    "tenure-state-machine",
    "random",
    "every_walk_agrees_with_the_oracle_and_together_they_fill_every_cell",
);
const STORAGE: &str = "tenure-storage";
const UNITS: &str = "tenure_storage";
const NETWORK: &str = "tenure-network";
const NETWORK_UNITS: &str = "tenure_network";
const TESTS: &str = "tenure-tests";
const CLUSTERS: &str = "clusters";
const TIME: Ring = Ring::Fixed(
    NETWORK,
    NETWORK_UNITS,
    "time::cluster_time::walk::no_lease_ends_early_in_the_known_bad_histories",
);
const FOREIGN_LEADER: Ring = Ring::Fixed(
    TESTS,
    CLUSTERS,
    "regions::a_follower_takes_no_tick_and_no_answer_from_another_incarnation",
);
const VERSIONS: Ring = Ring::Fixed(
    TESTS,
    CLUSTERS,
    "versions::new_commands_are_refused_until_all_members_are_new_and_the_version_is_finalized",
);
/// The seeds are fixed, so each try is the same.
const SIMULATION: Ring = Ring::Fixed("tenure-simulation", "simulation", "many_seeds_are_right");
const REGIONS: Ring =
    Ring::Fixed("tenure-simulation", "simulation", "many_seeds_with_regions_are_right");
const LOCKS: Ring =
    Ring::Fixed("tenure-simulation", "simulation", "many_seeds_with_locks_are_right");

const fn simulated(test: &'static str) -> Ring {
    Ring::Fixed("tenure-simulation", "simulation", test)
}

/// All seeded bugs.
pub(crate) const BUGS: [Bug; 82] = [
    Bug {
        number: 1,
        name: "get-without-read-index",
        rings: &[
            Ring::Drawn(
                TESTS,
                CLUSTERS,
                "reads::a_deposed_leader_never_answers_from_its_old_state",
            ),
            Ring::Run("--workload lease --nemesis partition --seconds 35 --workers 16"),
        ],
    },
    Bug {
        number: 2,
        name: "read-on-clock-lease",
        rings: &[Ring::Drawn(
            TESTS,
            CLUSTERS,
            "reads::a_leader_that_was_deposed_a_moment_ago_does_not_go_by_its_clock",
        )],
    },
    Bug {
        number: 3,
        name: "apply-reads-clock",
        rings: &[WALK, Ring::Run("--workload lease --nemesis clock --seconds 5")],
    },
    Bug {
        number: 4,
        name: "stamp-not-clamped",
        rings: &[WALK, Ring::Run("--workload lease --nemesis skew --seconds 12")],
    },
    Bug {
        number: 5,
        name: "steal-ignores-extend",
        rings: &[WALK, Ring::Run("--workload expiry --nemesis kill --seconds 5")],
    },
    Bug {
        number: 6,
        name: "token-not-checked",
        rings: &[WALK, Ring::Run("--workload paused --nemesis pause --seconds 5")],
    },
    Bug {
        number: 7,
        name: "token-per-record",
        rings: &[WALK, Ring::Run("--workload tokens --nemesis kill --seconds 5")],
    },
    Bug {
        number: 8,
        name: "token-not-in-snapshot",
        rings: &[
            Ring::Drawn(
                STORAGE,
                UNITS,
                "tests::snapshots::a_snapshot_gives_another_node_the_same_state",
            ),
            Ring::Run("--workload membership --nemesis membership,snapshot --seconds 25"),
        ],
    },
    Bug {
        number: 9,
        name: "snapshot-omits-last-keys",
        rings: &[
            Ring::Drawn(
                STORAGE,
                UNITS,
                "tests::snapshots::a_snapshot_gives_another_node_the_same_state",
            ),
            Ring::Run("--workload durability --nemesis membership,snapshot --seconds 15"),
        ],
    },
    Bug {
        number: 10,
        name: "acknowledged-before-fsync",
        rings: &[
            Ring::Drawn(
                TESTS,
                CLUSTERS,
                "durability::what_was_acknowledged_survives_power_cuts_of_all_nodes",
            ),
            Ring::Run("--workload durability --nemesis power-cut --seconds 30"),
        ],
    },
    Bug {
        number: 11,
        name: "vote-not-fsynced",
        rings: &[Ring::Drawn(
            STORAGE,
            UNITS,
            "tests::power_cut::a_power_cut_loses_no_acknowledged_entry_and_restores_no_truncated_one",
        )],
    },
    Bug {
        number: 12,
        name: "hole-skipped",
        rings: &[
            Ring::Fixed(STORAGE, UNITS, "tests::opening::a_missing_entry_in_the_middle_is_refused"),
            Ring::Fixed(
                STORAGE,
                UNITS,
                "tests::opening::a_damaged_log_is_refused_and_nothing_of_it_overwritten",
            ),
        ],
    },
    Bug {
        number: 13,
        name: "fsync-error-ignored",
        rings: &[Ring::Drawn(
            STORAGE,
            UNITS,
            "tests::power_cut::a_power_cut_loses_no_acknowledged_entry_and_restores_no_truncated_one",
        )],
    },
    Bug {
        number: 14,
        name: "retry-applied-twice",
        rings: &[
            Ring::Fixed(
                TESTS,
                CLUSTERS,
                "outcomes::a_forwarded_command_is_sent_once_however_late_its_answer_comes",
            ),
            Ring::Run("--workload lease --nemesis mute --seconds 20"),
        ],
    },
    Bug {
        number: 15,
        name: "unknown-said-refused",
        rings: &[
            Ring::Drawn(
                TESTS,
                CLUSTERS,
                "outcomes::under_any_cut_refused_commands_never_commit_and_acknowledged_ones_stay",
            ),
            Ring::Run("--workload dedup --nemesis deaf --seconds 20"),
        ],
    },
    Bug {
        number: 16,
        name: "membership-not-in-snapshot",
        rings: &[Ring::Fixed(
            STORAGE,
            UNITS,
            "tests::snapshots::an_installed_snapshot_contains_the_membership_and_the_removed_members",
        )],
    },
    Bug {
        number: 17,
        name: "wiped-node-rejoins",
        rings: &[Ring::Drawn(
            TESTS,
            CLUSTERS,
            "membership::a_voter_that_lost_its_disk_is_refused_and_comes_back_only_under_a_new_id",
        )],
    },
    Bug {
        number: 18,
        name: "purge-by-stale-index",
        rings: &[Ring::Drawn(
            STORAGE,
            UNITS,
            "tests::state::the_state_on_disk_equals_the_state_in_memory_after_any_power_cut",
        )],
    },
    Bug {
        number: 19,
        name: "half-batch-applied",
        rings: &[Ring::Drawn(
            STORAGE,
            UNITS,
            "tests::kill::a_node_killed_at_any_write_restarts_with_all_that_it_acknowledged",
        )],
    },
    Bug {
        number: 20,
        name: "damage-served",
        rings: &[Ring::Fixed(
            "tenure-state-machine",
            "codec",
            "a_sealed_value_with_any_one_bit_flipped_is_refused",
        )],
    },
    Bug {
        number: 21,
        name: "dead-waiter-granted",
        rings: &[
            Ring::Fixed(
                TESTS,
                CLUSTERS,
                "waiting::a_waiter_whose_connection_is_closed_is_dropped_before_it_is_proposed",
            ),
            LOCKS,
            Ring::Run("--workload hang-ups --nemesis snapshot --seconds 8"),
        ],
    },
    Bug {
        number: 22,
        name: "address-counts-twice",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_node_that_two_addresses_lead_to_counts_once",
        )],
    },
    Bug {
        number: 23,
        name: "foreign-disk-taken",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_disk_of_an_earlier_cluster_does_not_come_into_a_new_one",
        )],
    },
    Bug {
        number: 24,
        name: "join-unasked",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_voter_that_lost_its_disk_does_not_come_back_through_a_member_that_is_behind",
        )],
    },
    Bug {
        number: 25,
        name: "old-copy-taken",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_voter_whose_disk_was_put_back_to_an_earlier_copy_is_refused",
        )],
    },
    Bug { number: 26, name: "old-time-kept", rings: &[TIME] },
    Bug {
        number: 27,
        name: "empty-learner-votes",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_learner_votes_once_it_answers_and_is_close_behind",
        )],
    },
    Bug {
        number: 28,
        name: "hang-up-unseen",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "waiting::an_http_client_that_disconnects_is_noticed_behind_unread_data",
        )],
    },
    Bug {
        number: 29,
        name: "turn-lost-in-pause",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "waiting::waiters_keep_their_places_while_no_majority_answers_their_leader",
        )],
    },
    Bug {
        number: 30,
        name: "deadline-jumped",
        rings: &[Ring::Fixed(
            STORAGE,
            UNITS,
            "tests::state::records_flushed_after_a_search_for_due_records_are_found_by_the_next_search",
        )],
    },
    Bug {
        number: 31,
        name: "files-go-under-reader",
        rings: &[Ring::Fixed(
            STORAGE,
            UNITS,
            "tests::snapshots::a_page_is_read_to_its_end_while_a_snapshot_replaces_what_it_reads",
        )],
    },
    Bug {
        number: 32,
        name: "tail-cut-blindly",
        rings: &[Ring::Fixed(
            STORAGE,
            UNITS,
            "tests::crash_images::a_flipped_bit_in_the_last_entry_stops_the_node",
        )],
    },
    Bug {
        number: 33,
        name: "holders-refused-first",
        rings: &[Ring::Fixed(TESTS, CLUSTERS, "memory::stalled_uploads_do_not_block_holders")],
    },
    Bug {
        number: 34,
        name: "unread-answers-free",
        rings: &[Ring::Fixed(
            NETWORK,
            NETWORK_UNITS,
            "listeners::native::outbox::tests::unread_answers_keep_their_memory_and_a_small_answer_waits_for_one_large_one",
        )],
    },
    Bug {
        number: 35,
        name: "idle-keep-places",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "slots::idle_clients_block_no_election_and_no_other_client",
        )],
    },
    Bug { number: 36, name: "version-not-asked", rings: &[VERSIONS] },
    Bug { number: 37, name: "version-raised-early", rings: &[VERSIONS, SIMULATION] },
    Bug { number: 38, name: "bound-stops-in-suspend", rings: &[TIME, SIMULATION] },
    Bug { number: 39, name: "tick-noted-late", rings: &[TIME, SIMULATION] },
    Bug { number: 40, name: "tick-not-applied", rings: &[SIMULATION] },
    Bug { number: 41, name: "clocks-trusted", rings: &[TIME, SIMULATION] },
    Bug { number: 42, name: "bound-without-margin", rings: &[TIME, SIMULATION] },
    Bug { number: 43, name: "other-terms-time", rings: &[TIME] },
    Bug { number: 44, name: "snapshot-not-heard", rings: &[TIME] },
    Bug { number: 45, name: "birth-time-kept", rings: &[TIME] },
    Bug { number: 46, name: "foreign-tick-taken", rings: &[FOREIGN_LEADER] },
    Bug { number: 47, name: "foreign-leader-asked", rings: &[FOREIGN_LEADER] },
    Bug {
        number: 48,
        name: "old-leader-copy-votes",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "membership::a_leader_whose_disk_was_put_back_elects_no_log_without_its_entries",
        )],
    },
    Bug {
        number: 49,
        name: "reading-taken-late",
        rings: &[Ring::Fixed(
            TESTS,
            CLUSTERS,
            "time::entries_that_were_never_acknowledged_bring_the_leaders_time_too",
        )],
    },
    Bug { number: 50, name: "leader-not-synced", rings: &[REGIONS] },
    Bug { number: 51, name: "pair-is-enough", rings: &[REGIONS] },
    Bug { number: 52, name: "old-members", rings: &[REGIONS] },
    Bug { number: 53, name: "voter-not-synced", rings: &[REGIONS] },
    Bug { number: 54, name: "offer-of-old-term", rings: &[REGIONS] },
    Bug { number: 55, name: "read-ignores-offers", rings: &[REGIONS] },
    Bug {
        number: 56,
        name: "place-without-term",
        rings: &[Ring::Fixed(
            NETWORK,
            NETWORK_UNITS,
            "router::early::tests::only_the_offered_entry_answers_a_request",
        )],
    },
    Bug { number: 57, name: "match-by-content", rings: &[REGIONS] },
    Bug { number: 58, name: "slot-beyond-limit", rings: &[LOCKS] },
    Bug { number: 59, name: "second-slot-granted", rings: &[LOCKS] },
    Bug { number: 60, name: "last-waiter-first", rings: &[LOCKS] },
    Bug { number: 61, name: "expiry-wakes-nobody", rings: &[LOCKS] },
    Bug { number: 62, name: "withdrawal-forgotten", rings: &[LOCKS] },
    Bug { number: 63, name: "withdrawal-ends-others", rings: &[LOCKS] },
    Bug { number: 64, name: "heartbeat-unwatched", rings: &[LOCKS] },
    Bug {
        number: 65,
        name: "priorities-strict",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "overload::a_flood_of_heartbeats_starves_neither_another_tenant_nor_an_operator",
        )],
    },
    Bug {
        number: 66,
        name: "window-ignores-bytes",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "overload::results::results_that_fill_the_links_between_regions_cost_neither_a_lease_nor_goodput",
        )],
    },
    Bug {
        number: 67,
        name: "overdue-tenant-admitted",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "overload::results::a_tenant_with_overdue_completes_cannot_begin_ever_more_jobs",
        )],
    },
    Bug {
        number: 68,
        name: "resend-proposed",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "overload::resends::a_resend_shares_a_complete_in_flight",
        )],
    },
    Bug {
        number: 69,
        name: "complete-dropped",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "overload::hangups::a_whole_complete_is_stored_and_its_dead_caller_gets_no_lease",
        )],
    },
    Bug {
        number: 70,
        name: "every-move-in-vain",
        rings: &[simulated("a_slow_leader_resigns_although_its_predecessor_has_just_resigned")],
    },
    Bug {
        number: 71,
        name: "pause-cancels-snapshots",
        rings: &[simulated("a_snapshot_that_the_majority_needs_outlasts_stalls_of_its_link")],
    },
    Bug {
        number: 72,
        name: "forwarded-in-order",
        rings: &[simulated("results_that_fill_the_uplink_of_a_follower_starve_no_other_tenant")],
    },
    Bug {
        number: 73,
        name: "sync-time-ignored",
        rings: &[Ring::Fixed(
            "tenure-scheduler",
            "tenure_scheduler",
            "tests::flow::the_window_follows_disks_that_slow_down_under_load_up_to_a_limit",
        )],
    },
    Bug {
        number: 74,
        name: "late-proposed-first",
        rings: &[simulated("a_flood_of_heartbeats_uses_the_capacity")],
    },
    Bug {
        number: 75,
        name: "window-stays-large",
        rings: &[simulated("goodput_holds_if_all_links_are_slow")],
    },
    Bug {
        number: 76,
        name: "tick-before-incarnation",
        rings: &[Ring::Drawn(
            NETWORK,
            "gray",
            "bootstrap::an_idle_tick_costs_a_new_cluster_neither_its_version_nor_its_token_floor",
        )],
    },
    Bug {
        number: 77,
        name: "addresses-not-remembered",
        rings: &[
            simulated("a_failover_does_not_wait_for_slow_lookups"),
            simulated("a_follower_forwards_its_first_large_result_while_lookups_fail"),
        ],
    },
    Bug {
        number: 78,
        name: "probes-too-small",
        rings: &[simulated("leadership_leaves_a_link_that_drops_large_packets")],
    },
    Bug {
        number: 79,
        name: "length-trusted",
        rings: &[Ring::Fixed(
            STORAGE,
            UNITS,
            "tests::crash_images::a_flipped_bit_in_the_last_entry_before_zeros_stops_the_node",
        )],
    },
    Bug {
        number: 80,
        name: "founder-grants-alone",
        rings: &[simulated("a_second_founder_grants_nothing_and_is_reported")],
    },
    Bug {
        number: 81,
        name: "time-runs-in-outage",
        rings: &[simulated("only_a_dead_holder_loses_its_lease_in_an_outage")],
    },
    Bug {
        number: 82,
        name: "follower-deposes-alone",
        rings: &[simulated("one_follower_deposes_no_live_leader")],
    },
];

impl Ring {
    /// The ring's name in the table, for people.
    pub(crate) fn text(self) -> String {
        match self {
            Self::Drawn(package, _, test) | Self::Fixed(package, _, test) => {
                let test = test.strip_prefix("tests::").unwrap_or(test);
                format!("{package}: {}", test.replace("::", ": ").replace('_', " "))
            }
            Self::Run(words) => format!("jepsen/run {words}"),
        }
    }
}
