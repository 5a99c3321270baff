//! Runs the simulator on fixed seeds. `cargo xtask test` includes these tests, but plain `cargo test` does not.

#![cfg(target_os = "linux")]

use std::process::Command;

/// Declares one test per command line. A test that names an anomaly expects the run to fail with it.
macro_rules! runs {
    ($($name:ident: $arguments:literal $(=> $anomaly:literal)?,)+) => {$(
        #[test]
        #[ignore = "slow"]
        fn $name() {
            crate::check($arguments, &[$($anomaly)?]);
        }
    )+};
}

// Default tier. With `seed_replays_exactly`, these take about two minutes on two cores.
mod guarantees_hold {
    runs! {
        with_clustering_disabled: "1",
        with_slow_links_and_partition: "5",
        with_shutdown_and_unknown_commits: "26",
        with_database_outage: "31",
    }
}

// Full tier. These seeds add the remaining kinds of fault and cluster sizes.
mod other_faults {
    runs! {
        clock_jump_on_single_node: "7",
        full_links: "22",
        lost_commits: "29",
        stalled_database: "30",
        split_and_pause: "--from 1 --count 1 --nodes 5 --with Split,Pause",
    }
}

runs! {
    // Has a crash and a full disk, and also fails on any violation.
    seed_replays_exactly: "2 --check-determinism",
    // Only in `cargo xtask soak`.
    hundred_seeds_replay_exactly: "--from 1 --count 100 --check-determinism",
}

// Full tier. Each of these seeds once found a bug.
mod regressions {
    runs! {
        block_while_message_waits: "4",
        seeds_6_17_and_21: "6 17 21",
        seeds_34_and_36: "34 36",
        session_returns_to_room_node: "1029",
        offline_order_with_slow_database: "1040 1059",
        offline_order_after_hibernation: "1051 1209",
        offline_order_after_connection_reset: "1255",
        rooms_when_clustering_is_enabled: "1152 1272 1345",
        ban_repeated_after_lossy_failover: "1196",
        clock_set_back_before_takeover: "2031",
        room_started_before_clustering: "5288",
        shutdown_with_message_queued_on_peer: "5412",
        occupant_moves_twice_while_room_is_stalled: "6086",
        replay_during_transfer: "6124",
        restart_just_before_outage: "6145",
        rejoin_response_reaches_next_session: "6267",
        deposed_leader_declares_death: "49",
        claim_commits_after_timeout: "53",
        join_overtakes_expelled_relay: "7200",
        sequencer_lost_during_transfer: "7293",
        new_leader_without_database: "7304",
        login_on_node_with_slow_clock: "7669",
        offline_message_with_unread_carbon: "10014",
        expelled_during_shutdown: "10465",
        login_inherits_unacknowledged_messages: "10753",
        login_overtakes_hibernating_session_rows: "10860",
        approval_during_pep_publish: "12200",
        adoption_races_with_login: "12372",
        resumption_fails_on_fenced_node: "12390",
        stored_rival_takes_over: "13186",
        room_message_for_closing_session: "13337",
        presence_outlasts_transfer: "13682",
        resend_after_missed_block: "13728",
        transfer_during_capabilities_query: "13936",
        resend_after_unblock: "15088",
        bounce_waits_for_resumption: "17634",
        undecided_takeover_precedes_login: "17815",
        submission_in_transit_during_disable: "17874",
        holder_of_locked_row_disconnects: "20112 --churn 5",
        pep_writer_changes: "20141 --churn 5",
        login_during_quota_check: "20287 --churn 5",
        holder_of_locked_row_logs_out: "30007 --churn 10",
        move_while_awaiting_removal: "30101 --churn 10",
        resend_to_standalone_node: "30124 --churn 10",
        unconfirmed_move_delays_successor: "30202 --churn 10",
        bind_outlasts_abandoned_session: "30234 --churn 10",
        archive_page_reaches_next_session: "31030 --churn 10",
        block_after_lost_delivery_mark: "31072 --churn 10",
        expelled_as_database_fails: "40171",
        transfer_during_gap_fill: "60656",
        owner_rejoins_during_adoption_scan: "60888",
        room_messages_precede_join: "61038",
        unblock_after_move_to_restarted_node: "61355",
        leader_leaves_during_database_stall: "80125",
        offline_message_overtakes_former_sequencer: "90024",
        origin_overtakes_its_own_rows: "90082",
        message_overtakes_after_logout: "90104",
        rejoin_while_log_writer_backs_off: "110128 120587",
        partition_heals_just_before_expulsion: "120109",
        failover_loses_fence: "120466",
        viewer_moves_during_broadcast: "130152",
        slow_member_outlasts_leader_interruption: "130335",
        session_resumed_during_rejoin_sees_occupant_return: "140870",
        replay_does_not_release_messages_held_for_a_gap: "141141",
        resend_to_replacement_of_lost_room: "143216 147474",
        original_that_outlives_its_copy_rejoins_its_rooms: "143244",
        clock_step_during_partition_skips_no_message: "143382",
        undelivered_presence_does_not_reach_other_devices: "143472",
        presence_ahead_of_its_directory_entry_stays_visible: "147366",
        only_registered_node_serves_in_isolation: "147958 149463",
        session_that_moves_answers_a_deferred_probe: "150959",
        rejoin_during_partial_partition_keeps_order: "201401",
        resend_after_lost_bounce: "205447",
        lock_during_gap_fill_skips_no_message: "205529",
        full_links_delay_login_into_outage: "205774",
        login_during_rejoin_keeps_order: "7000268",
    }
}

// Full tier. Each run has several seeds, because a change in timing may keep one of them from triggering the bug.
mod finds {
    runs! {
        skipped_resync: "45 48 63 --nodes 3 --plant skip-resync" => "AccessAfterRevocation",
        reused_ids: "29 33 --plant reuse-ids" => "Leak",
        lingering_after_leaving: "93 214 232 --plant linger-after-leaving" => "Interruption",
    }
}

fn check(arguments: &str, expected_anomalies: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulator"))
        .args(["--jobs", "1", "--keep-going"])
        .args(arguments.split(' '))
        .output()
        .expect("the simulator starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!(
        "$ cargo xtask sim {arguments}\n{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );

    assert_eq!(output.status.success(), expected_anomalies.is_empty());
    for anomaly in expected_anomalies {
        assert!(stdout.contains(anomaly), "{anomaly} was not found");
    }
}
