//! A project keeps the digests of its images, and keeps its data usable.

use quorate_core::state::ImagePin;
use quorate_resources::profile::PIN_LABEL;
use quorate_services::records::{Changes, Record};

use super::*;

impl Site {
    /// The digest that the service runs. If none is recorded, an agent's pull finds `of_tag`.
    fn digest(&mut self, name: &str, of_tag: &str) -> String {
        let container = self.definition(name)["containerDefinitions"][0].take();
        let key = ImagePin::key(
            text(&container["dockerLabels"][PIN_LABEL]),
            text(&container["image"]),
        );
        let mut pin = Record::<ImagePin>::at(&self.api.state, &key.unwrap()).unwrap();
        let digest = pin.data.digest.get_or_insert(of_tag.to_owned()).clone();
        let mut changes = Changes::default();
        changes.put(&pin);
        self.api.apply(changes.into_command()).unwrap();
        digest
    }
}

fn shop(level: &str) -> Value {
    let container = json!({"image": "app", "dockerLabels": {"quorate.profile": "{}"}, "environment": [{"name": "LOG", "value": level}]});
    up(
        "/shop",
        &[service("web", &container), service("worker", &container)],
    )
}

#[test]
fn only_a_requested_pull_changes_a_digest_and_a_rollback_undoes_it() {
    let mut site = Site::new();
    site.apply(&shop("info"));
    assert_eq!(
        [
            site.digest("web", "sha256:1"),
            site.digest("worker", "sha256:2")
        ],
        ["sha256:1"; 2]
    );
    site.apply(&shop("debug"));
    site.apply(&down());
    site.apply(&shop("debug"));
    assert_eq!(site.digest("web", "sha256:2"), "sha256:1");

    let pull = |seen: &str| with(shop("debug"), "pulls", json!({"app": [seen]}));
    assert_eq!(lines(&site.plan(&pull("sha256:1"))), [""; 0]);
    let plan = site.apply(&pull("sha256:2"));
    assert!(
        json!(plan).to_string().contains("web.image: sha256:1 -> "),
        "{plan:?}"
    );
    assert_eq!(
        [
            site.digest("web", "sha256:2"),
            site.digest("worker", "sha256:3")
        ],
        ["sha256:2"; 2]
    );
    site.apply(&json!({"name": "shop", "action": "rollback"}));
    assert_eq!(site.digest("web", "sha256:3"), "sha256:1");
}

#[test]
fn a_job_with_a_new_image_keeps_the_old_image_off_the_data_that_it_shares() {
    let project = |image: &str| {
        let container = json!({"image": image, "dockerLabels": {"quorate.profile": "{}"}, "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]});
        let [job, app] = ["migrate", "app"].map(|name| {
            let mut one = service(name, &container);
            one["definition"]["volumes"][0]["dockerVolumeConfiguration"] =
                json!({"scope": "shared", "autoprovision": true, "driverOpts": {"type": "nfs"}});
            one
        });
        let needs = json!([{"name": "migrate", "condition": "completed", "isRequired": true}]);
        up(
            "/shop",
            &[
                with(job, "awaited", json!("completed")),
                with(app, "dependsOn", needs),
            ],
        )
    };
    let mut site = Site::new();
    site.apply(&project("app:1"));
    assert!(!site.service("app").unwrap().has_newer_data);
    site.holds_jobs = true;
    site.submit(&project("app:2"));
    site.settle();
    assert_eq!(
        site.definition("app")["containerDefinitions"][0]["image"],
        "app:1"
    );
    assert!(site.service("app").unwrap().has_newer_data);
    site.holds_jobs = false;
    site.settle();
    assert!(!site.service("app").unwrap().has_newer_data);
}

#[test]
fn a_service_with_data_keeps_the_host_name_that_it_had_before_the_upgrade() {
    let mut db = database("db", "data", "/data");
    let mut site = Site::new();
    site.apply(&up("/shop", &[db.clone()]));
    let address = site.api.state.tasks().find_map(Task::address).unwrap();
    let name = format!("ip-{}", address.to_string().replace('.', "-"));
    db["definition"]["containerDefinitions"][0]["dockerLabels"] = json!({"quorate.profile": "{}"});
    let upgraded = up("/shop", &[db]);
    for steps in [
        vec![upgraded.clone()],
        vec![down(), with(upgraded, "reset", json!(true))],
    ] {
        steps.iter().for_each(|it| drop(site.apply(it)));
        assert_eq!(
            site.definition("db")["containerDefinitions"][0]["hostname"],
            name
        );
    }
}
