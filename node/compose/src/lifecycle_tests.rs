//! What a Compose file says about restarts, updates and schedules.
#![allow(clippy::unwrap_used)]

use super::Service;
use super::tests::project;

fn service(keys: &str) -> super::Result<Service> {
    let text = format!("services: {{web: {{image: web, {keys}}}}}");
    Ok(project(&text, &[])?.services.remove(0))
}

#[test]
fn keys_that_are_partly_applied_get_notes() {
    let text =
        "services: {web: {image: web, deploy: {labels: [a=b], restart_policy: {delay: 5s}}}}";
    assert_eq!(
        project(text, &[]).unwrap().notes.all(),
        [
            "services.web.deploy.labels: only Traefik's labels are read",
            "services.web.deploy.restart_policy: only `condition` and `max_attempts` are applied"
        ]
    );
}

#[test]
fn restart_policies_give_their_limits() {
    for (keys, limit) in [
        ("restart: 'no'", Some(0)),
        ("restart: 'on-failure:3'", Some(3)),
        ("restart: 'on-failure:0'", None),
        ("restart: always", None),
        (
            "restart: 'no', deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}",
            Some(2),
        ),
    ] {
        assert_eq!(service(keys).unwrap().restarts_max(), limit, "{keys}");
    }
    assert!(service("restart: 'always:3'").is_err());
}

#[test]
fn only_a_single_replica_that_serves_nothing_stops_first() {
    for (keys, stops_first) in [
        ("init: true", true),
        ("ports: ['80:80']", false),
        ("expose: [80]", false),
        ("x-quorate: {host: a.test, port: 80}", false),
        ("deploy: {replicas: 2}", false),
        ("deploy: {update_config: {order: start-first}}", false),
    ] {
        assert_eq!(service(keys).unwrap().stops_first, stops_first, "{keys}");
    }
}

#[test]
fn a_schedule_without_a_command_takes_the_place_of_the_replicas() {
    let only = service("x-quorate: {schedule: '0 3 * * *', retries: 2}").unwrap();
    assert_eq!((only.replicas, only.schedules[0].retries), (Some(0), 2));
    let beside =
        service("x-quorate: [{host: a.test, port: 80}, {schedule: '@daily', command: bill}]")
            .unwrap();
    assert_eq!((beside.replicas, beside.domains.len()), (Some(1), 1));
    for keys in [
        "x-quorate: [{host: a.test, port: 80}, {schedule: '@daily'}]",
        "x-quorate: {schedule: '@daily', timezone: UTC}",
        "ports: ['80:80'], x-quorate: {schedule: '@daily'}",
        "x-quorate: [{schedule: '@daily'}, {schedule: '@hourly'}]",
    ] {
        assert!(service(keys).is_err(), "{keys}");
    }
}

#[test]
fn a_service_needs_its_files_and_devices_but_not_the_time_zone() {
    let mounts = ["/srv/a", "/run/a.conf", "/dev/ttyUSB0", "/etc/localtime"]
        .map(|it| format!("'{it}:/x{it}:ro'"));
    let profile = service(&format!("volumes: [{}]", mounts.join(", ")))
        .unwrap()
        .profile();
    assert_eq!(
        Vec::from_iter(profile.unwrap().paths),
        ["/dev/ttyUSB0", "/run/a.conf", "/srv/a"]
    );
}
