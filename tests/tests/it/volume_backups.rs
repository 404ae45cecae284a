//! Backups, restores and moves of real Docker volumes. The checks are in `clients/volumes`.

async fn check(program: &str, name: &str) {
    assert_eq!(
        quorate_tests::volumes::run(program, name)
            .await
            .expect("it holds"),
        "ok"
    );
}

#[tokio::test]
async fn a_volume_is_backed_up_restored_and_moved_and_restic_reads_it() {
    check("files.py", "round_trip").await;
}

#[tokio::test]
async fn slow_failures_change_nothing_and_a_pause_ends_without_the_agent() {
    check("files.py", "failures").await;
}

#[tokio::test]
async fn slow_commands_that_start_during_a_backup_do_not_prolong_the_pause() {
    check("files.py", "commands_during_pauses").await;
}

#[tokio::test]
async fn slow_paused_containers_write_nothing_and_resume_while_commands_start() {
    check("files.py", "frozen_during_pauses").await;
}

#[tokio::test]
async fn slow_backups_fail_if_a_container_is_resumed_and_paused_again() {
    check("files.py", "resumed_by_hand").await;
}

#[tokio::test]
async fn slow_backups_whose_blobs_are_lost_are_reported_and_new_ones_are_made() {
    check("files.py", "lost_blobs").await;
}

#[tokio::test]
async fn an_image_volume_below_a_sticky_mount_is_refused() {
    check("files.py", "image_volume").await;
}

#[tokio::test]
async fn slow_the_off_site_backup_goes_on_at_a_new_or_emptied_destination() {
    check("files.py", "off_site_changes").await;
}

#[tokio::test]
async fn slow_a_bucket_takes_backups() {
    check("files.py", "bucket").await;
}

#[tokio::test]
async fn slow_twenty_backups_of_postgresql_and_sqlite_hold_every_acknowledged_row() {
    check("databases.py", "backups").await;
}

#[tokio::test]
async fn slow_moves_of_two_gigabytes_lose_no_row_whoever_is_killed() {
    check("databases.py", "moves").await;
}

#[tokio::test]
async fn slow_the_manual_and_the_runbook_recover_a_database_from_a_lost_machine() {
    check("databases.py", "recovery").await;
}
