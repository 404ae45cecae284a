//! A snapshot ends after the log, whose uncommitted tail has a later term than the snapshot.

use super::*;

#[tokio::test]
async fn the_log_goes_on_after_the_snapshot_without_a_hole() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = LogId::new_term_index(2, 6);
        let mut store = reopen(dir.path(), engine).unwrap();
        append(&mut store, [entry(1, 0, 8), entry(3, 1, 8)])
            .await
            .unwrap();
        store.stop().await.unwrap();

        let mut store = reopen(dir.path(), engine).unwrap();
        store.catch_up_with(snapshot).await.unwrap();
        store.stop().await.unwrap();

        let mut store = reopen(dir.path(), engine).unwrap();
        assert_eq!(store.end(), Some(snapshot));
        append(&mut store, [entry(4, 7, 8)]).await.unwrap();
        store.catch_up_with(snapshot).await.unwrap();
        assert_eq!(store.id_at(7).await, Some(LogId::new_term_index(4, 7)));
    }
}
