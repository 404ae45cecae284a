//! Neither a deployment nor an emptied volume makes backups disappear unnoticed, and the volumes of one task are one unit.

use super::*;

fn sticky(name: &str, settings: &[(&str, &str)]) -> Value {
    let mut labels = json!({"quorate.sticky": "true"});
    for (key, value) in settings {
        labels[format!("quorate.backup.{key}")] = json!(value);
    }
    json!({"name": name, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": labels}})
}

impl Site {
    /// Returns the text of a denial, which is empty if the service was deployed.
    fn deploy(&mut self, volumes: &[Value]) -> String {
        let points = Vec::from_iter(volumes.iter().map(|it| json!({"sourceVolume": it["name"], "containerPath": format!("/{}", text(&it["name"]))})));
        self.api.register(&json!({"family": "db", "volumes": volumes, "containerDefinitions": [{"name": "app", "image": "i", "memory": 8, "mountPoints": points}]}));
        let denial = self.api.denial(
            "UpdateService",
            json!({"service": "db", "taskDefinition": "db"}),
        );
        self.finish();
        denial
    }

    fn count(&mut self, name: &str) -> usize {
        self.described(name)["backups"].as_array().unwrap().len()
    }

    fn acknowledge(&mut self) {
        self.api.own_ok(
            "ConfigureVolumeBackups",
            json!({"name": "data", "settings": {}, "acknowledge": true}),
        );
    }
}

#[test]
fn a_deployer_keeps_the_backup_labels_and_cannot_change_them() {
    let mut site = Site::new();
    let labelled = sticky("data", &[("schedule", "daily"), ("keep", "9")]);
    site.deploy(std::slice::from_ref(&labelled));
    site.back_up(1);
    site.api.sign_in_as("ci", "deployer", None);
    assert_eq!(site.deploy(std::slice::from_ref(&labelled)), "");
    for changed in [
        vec![sticky("data", &[("keep", "9")])],
        vec![labelled, sticky("other", &[("destination", "elsewhere")])],
    ] {
        assert!(
            site.deploy(&changed)
                .contains("quorate:ConfigureVolumeBackups")
        );
    }
    assert_eq!(site.deploy(&[sticky("data", &[])]), "");
    site.api.become_administrator();
    assert_eq!(site.described("data")["settings"]["schedule"], "daily");
}

#[test]
fn shorter_retention_by_label_waits_for_the_operator_and_for_a_week() {
    for acknowledges_first in [true, false] {
        let mut site = Site::new();
        site.back_up(3);
        site.deploy(&[sticky("data", &[("keep", "1")])]);
        site.run_schedules();
        assert!(text(&site.described("data")["detail"]).contains("keep from 7 to 1"));
        for (acknowledges, left) in [(acknowledges_first, 4), (!acknowledges_first, 1)] {
            if acknowledges {
                site.acknowledge();
            } else {
                site.api.skip_ms(8 * DAY_MS);
            }
            site.back_up(2);
            assert_eq!(site.count("data"), left);
        }
        assert_eq!(site.described("data")["status"], "Backed up");
    }
}

#[test]
fn backups_of_an_emptied_volume_expire_no_full_backup() {
    let mut site = Site::new();
    site.configure(json!({"keep": "2"}));
    site.bytes = 5;
    site.back_up(3);
    site.bytes = 0;
    site.back_up(4);
    let volume = site.described("data");
    assert_eq!(
        Vec::from_iter(
            volume["backups"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| &it["bytes"])
        ),
        [0, 0, 5, 5]
    );
    assert_eq!(volume["status"], "Check backups");
}

#[test]
fn the_volumes_of_a_task_share_their_destination_retention_and_restore() {
    let mut site = Site::new();
    site.api.own_ok(
        "PutBackupDestination",
        json!({"name": "nas", "url": "/nas"}),
    );
    site.deploy(&[
        sticky("data", &[("keep", "1")]),
        sticky("wal", &[("keep", "2"), ("destination", "nas")]),
    ]);
    for name in ["data", "wal", "data", "wal"] {
        site.api.own_ok("BackUpVolume", json!({"name": name}));
        site.finish();
    }
    let backups = site.described("data")["backups"].take();
    assert_eq!(backups, site.described("wal")["backups"]);
    assert_eq!(
        (site.count("data"), text(&backups[0]["destination"])),
        (2, "nas")
    );
    for (only, restored) in [(false, json!(["data", "wal"])), (true, json!(["data"]))] {
        assert_eq!(
            site.api
                .own_ok("RestoreVolume", json!({"name": "data", "only": only}))["volumes"],
            restored
        );
        site.finish();
    }
    site.api.own_ok(
        "DeleteVolumeBackup",
        json!({"name": "data", "backup": backups[0]["id"]}),
    );
    assert_eq!(site.count("wal"), 1);
}

#[test]
fn the_default_schedule_displaces_no_backup_that_was_made_by_hand() {
    let mut site = Site::new();
    site.back_up(2);
    let ids = |site: &mut Site| {
        BTreeSet::from_iter(
            items(&site.described("data")["backups"])
                .iter()
                .map(|it| text(&it["id"]).to_owned()),
        )
    };
    let by_hand = ids(&mut site);
    for _ in 0..12 {
        site.api.skip_ms(DAY_MS / 24);
        site.run_schedules();
        site.finish();
    }
    let kept = ids(&mut site);
    assert!(kept.is_superset(&by_hand));
    assert_eq!(kept.len(), 2 + 7);
}

#[test]
fn backups_are_verified_weekly() {
    let mut site = Site::new();
    site.configure(json!({"schedule": "off"}));
    site.back_up(2);
    site.api.skip_ms(6 * DAY_MS);
    site.run_schedules();
    assert!(site.next_step().is_none());
    site.api.skip_ms(2 * DAY_MS);
    site.run_schedules();
    let (_, step) = site.next_step().unwrap();
    assert_eq!(
        (
            step.action(),
            step.volumes[0].verifies_all,
            step.volumes[0].kept_snapshots.len()
        ),
        (Action::Verify, true, 2)
    );
}

#[test]
fn a_backup_that_the_default_schedule_misses_is_overdue() {
    let mut site = Site::new();
    site.back_up(1);
    site.api.skip_ms(DAY_MS);
    assert_eq!(site.described("data")["status"], "Backup overdue");
}

#[test]
fn a_service_is_not_moved_away_from_its_host_directory_unasked() {
    let mut site = Site::new();
    site.deploy(&[
        sticky("data", &[]),
        json!({"name": "files", "host": {"sourcePath": "/srv/db"}}),
    ]);
    assert!(
        site.api
            .own("MoveVolume", json!({"name": "data"}))
            .unwrap_err()
            .message()
            .contains("/srv/db")
    );
    site.api
        .own_ok("MoveVolume", json!({"name": "data", "leaveHostData": true}));
    site.finish();
    assert_eq!(site.writers(), [site.target]);
}

#[test]
fn the_schedule_of_an_added_volume_needs_the_right_and_gets_a_warning() {
    let mut site = Site::new();
    let daily = sticky("data", &[("schedule", "daily")]);
    let frequent = sticky("other", &[("schedule", "rate(1 minute)")]);
    site.deploy(std::slice::from_ref(&daily));
    site.back_up(1);
    site.api.register(&json!({"family": "idle", "volumes": [frequent], "containerDefinitions": [{"name": "app", "image": "i", "memory": 8, "mountPoints": [{"sourceVolume": "other", "containerPath": "/other"}]}]}));
    site.api.sign_in_as("ci", "deployer", None);
    assert_eq!(
        site.api.denial(
            "CreateService",
            json!({"serviceName": "idle", "taskDefinition": "idle", "desiredCount": 0})
        ),
        ""
    );
    let both = [daily, frequent];
    assert!(
        site.deploy(&both)
            .contains("quorate:ConfigureVolumeBackups")
    );
    site.api.become_administrator();
    site.deploy(&both);
    site.back_up(1);
    assert!(
        text(&site.described("data")["detail"])
            .contains("another volume of the task to rate(1 minute)")
    );
}

#[test]
fn the_schedule_of_the_off_site_backup_expires_no_earlier_backup() {
    let mut site = Site::new();
    site.back_up(3);
    site.api.skip_ms(1000);
    site.api
        .own_ok("PutOffSiteBackup", json!({"url": "/far", "keepDaily": 30}));
    site.back_up(9);
    assert_eq!(site.count("data"), 3 + 7);
    assert_eq!(site.described("data")["settings"]["keep-daily"], "30");
}
