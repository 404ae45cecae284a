//! Tests how a restored cluster handles the unfinished work and the schedules in its state.

use quorate_controllers::schedules::has_work;
use quorate_core::state::{CopyStatus, InstanceStatus};
use quorate_services::records::Changes;
use quorate_services::volumes::listing::{self, Listed};
use quorate_services::volumes::off_site::{self, Found, OffSite, Plan};
use quorate_services::volumes::ownership::Descriptor;
use quorate_services::volumes::rows::Volume;

use super::*;

#[test]
fn a_restore_during_any_step_of_a_roll_with_a_move_ends_both_and_deletes_nothing() {
    let mut site = Site::new();
    site.api.own_ok("StartInstanceRoll", json!({"hook": "patch", "moveVolumes": true, "containerInstances": [site.source.to_string()]}));
    let mut steps = 0;
    loop {
        let step = site.next_step();
        let mut restored = site.fork(Some(Mode::Standby));
        let writers = restored.writers();
        assert!(restored.next_step().is_none());
        assert_eq!(
            restored.writers(),
            writers,
            "running tasks go on, and no task starts"
        );
        assert_eq!(
            restored.api.own_ok("DescribeInstanceRoll", json!({}))["roll"]["status"],
            "STOPPED"
        );
        for instance in restored.api.state.instances() {
            assert_eq!(instance.status, InstanceStatus::Active);
            assert!(
                instance
                    .volume_copies
                    .iter()
                    .all(|it| it.status != CopyStatus::Deleting)
            );
            assert!(
                quorate_services::fleet::hooks::HookRun::of(&restored.api.state, instance.id)
                    .is_none()
            );
        }
        let Some(step) = step else { break };
        site.end_step(step, "");
        steps += 1;
    }
    assert_eq!(steps, 7);
}

#[test]
fn only_an_agent_of_the_original_or_the_operator_ends_standby_and_nothing_ends_a_drill() {
    let mut site = Site::new();
    site.api
        .call_service(
            "events",
            "PutRule",
            json!({"Name": "often", "ScheduleExpression": "rate(1 minute)"}),
        )
        .unwrap();
    let runs_schedules =
        |site: &Site| has_work(&site.api.state, site.api.state.now().plus_ms(DAY_MS));
    assert!(runs_schedules(&site));
    for (mode, by_agent) in [
        (Mode::Standby, true),
        (Mode::Standby, false),
        (Mode::Drill, true),
        (Mode::Drill, false),
    ] {
        let mut restored = site.fork(Some(mode));
        let newcomer = join(&mut restored.api, "3");
        assert_eq!(restoration::activation(&restored.api.state, newcomer), None);
        assert!(!runs_schedules(&restored));
        assert!(
            restored
                .api
                .own("PutOffSiteBackup", json!({"url": "/far"}))
                .is_err()
        );
        let is_accepted = match by_agent {
            true => restoration::activation(&restored.api.state, site.source)
                .is_some_and(|it| restored.api.apply(it).is_ok()),
            false => restored.api.own("TakeOver", json!({})).is_ok(),
        };
        assert_eq!(
            [is_accepted, runs_schedules(&restored)],
            [mode == Mode::Standby; 2]
        );
    }
}

#[test]
fn a_requested_off_site_backup_waits_for_new_backups_of_the_volumes() {
    let mut site = Site::new();
    site.back_up(1);
    let attention = site.api.own_ok("DescribeAttention", json!({}));
    assert_eq!(attention["total"], 0);
    assert!(text(&attention["hints"][0]).starts_with("There is no off-site backup."));
    site.api.own_ok("PutOffSiteBackup", json!({"url": "/far"}));
    let is_due = |site: &Site| {
        OffSite::of(&site.api.state)
            .unwrap()
            .data
            .is_due(&site.api.state, site.api.state.now())
    };
    assert!(!is_due(&site));
    site.run_schedules();
    assert!(!is_due(&site));
    site.finish();
    assert!(is_due(&site));
    assert_eq!(site.described("data")["settings"]["schedule"], "hourly");
}

#[test]
fn the_off_site_copy_is_kept_and_recovered_when_the_destination_of_a_volume_is_wiped() {
    let mut site = Site::new();
    site.api.own_ok(
        "PutBackupDestination",
        json!({"name": "nas", "url": "/nas"}),
    );
    site.configure(json!({"destination": "nas", "schedule": "off"}));
    site.api.own_ok("PutOffSiteBackup", json!({"url": "/far"}));
    site.back_up(2);
    let retained = |site: &Site| {
        Vec::from_iter(
            Plan::new(&site.api.state, &site.api.keychain, site.api.state.now()).retained,
        )
    };
    assert!(retained(&site).is_empty());

    let row = Volume::record(&site.api.state, &"default".parse().unwrap(), "data").unwrap();
    let copied = &row.data.backups[0];
    let copy = off_site::copy_of(&site.api.state, &row, "nas");
    let source = Descriptor::new(&site.api.state, &row, row.data.repository_at(None));
    for (destination, repository, snapshots) in [
        (
            "off-site",
            copy.clone(),
            [copied.saved.snapshot.clone()].into(),
        ),
        ("nas", source, [].into()),
    ] {
        let mut changes = Changes::default();
        let listed = Listed {
            repository,
            snapshots,
            decoded: Vec::new(),
        };
        listing::record(
            &site.api.state,
            destination,
            &row.data,
            &[listed],
            &mut changes,
        );
        site.api.apply(changes.into_command()).unwrap();
    }
    assert_eq!(retained(&site), [copy.path()]);
    assert_eq!(site.described("data")["defaultBackup"]["id"], copied.id);
}

#[test]
fn the_listing_of_the_off_site_destination_shows_a_lost_backup_and_a_second_cluster() {
    let list = |site: &mut Site, other_writer| {
        let mut changes = Changes::default();
        Found {
            complete_at: None,
            other_writer,
        }
        .record(&site.api.state, &site.api.state, &mut changes);
        site.api.apply(changes.into_command()).unwrap();
        site.api.own_ok("DescribeAttention", json!({})).to_string()
    };
    let mut site = Site::new();
    site.api.own_ok("PutOffSiteBackup", json!({"url": "/far"}));
    site.back_up(1);
    let mut changes = Changes::default();
    Plan::new(&site.api.state, &site.api.keychain, site.api.state.now())
        .record(&site.api.state, &mut changes);
    site.api.apply(changes.into_command()).unwrap();
    let mut restored = site.fork(Some(Mode::Standby));
    let attention = list(&mut site, None);
    assert!(
        attention.contains("no longer has") && attention.contains("No off-site backup is complete"),
        "{attention}"
    );

    let later = Some((
        restored.api.state.now().plus_ms(DAY_MS),
        "folder".to_owned(),
    ));
    assert!(list(&mut site, later.clone()).contains("Two clusters"));
    list(&mut restored, later);
    assert!(
        restored
            .api
            .own("TakeOver", json!({}))
            .unwrap_err()
            .message()
            .contains("sent an off-site backup")
    );
    restored.api.own_ok("TakeOver", json!({"force": true}));
}

#[test]
fn an_instance_is_listed_until_it_reports_to_a_restored_cluster() {
    let mut restored = Site::new().fork(Some(Mode::Standby));
    let attention = restored.api.attention();
    assert!(
        attention.iter().any(|it| it == "instance Degraded"),
        "{attention:?}"
    );
}
