//! Tests the pages of projects, services and volumes against fixed API responses.

use std::sync::{Arc, mpsc};

use futures::FutureExt as _;
use serde_json::{Value, json};

use crate::{ApiCall, Params, Reply, Request, respond};

const MARKUP: &str = "<script>alert(1)</script>";
const WRITES: [&str; 4] = [
    "ApplyProject",
    "UpdateService",
    "BackUpVolume",
    "RestoreVolume",
];
const ROLL_BACK: &str = "projects/shop/roll-back";

/// An API as a user sees it who is limited to the cluster `team`. A call that the user may not make fails the test.
#[derive(Clone)]
struct FakeApi {
    /// The response of each operation, by its name.
    responses: Value,
    denied: Vec<&'static str>,
}

struct Visit {
    status: u16,
    /// The page, or the target of a redirect.
    text: String,
    /// The inputs of the calls that change something.
    writes: Vec<Value>,
}

impl FakeApi {
    fn new() -> Self {
        let origin = json!({"machine": "laptop", "directory": "/src/shop", "repository": MARKUP});
        let responses = json!({
            "ListClusters": {"clusterArns": ["cluster/default", "cluster/team"]},
            "DescribeProjects": {"projects": [{
                "name": "shop", "cluster": "team", "health": "FAILED",
                "versions": [
                    {"number": 5, "status": "FAILED", "reason": MARKUP, "origin": origin}, {"number": 4, "status": "SUPERSEDED"},
                    {"number": 3, "status": "FAILED"}, {"number": 2, "status": "APPLIED"}, {"number": 1, "status": "APPLIED"},
                ],
                "services": [{"name": "db", "family": "shop-db", "taskDefinition": "shop-db:1"}],
                "volumes": [{"name": "data", "machine": "host-1", "sizeBytes": 2048}],
                "endpoints": [{"service": "db", "address": "https://shop.test"}, {"service": "db", "address": "javascript:80"}],
            }]},
            "PlanProject": {"version": 6, "changes": [{"action": "update", "name": "shop-db", "details": ["image: 2 to 1", MARKUP]}]},
            "DescribeServices": {"services": [{
                "serviceName": "shop-db", "status": "ACTIVE", "desiredCount": 1, "taskDefinition": "shop-db:1",
                "deploymentController": {"type": "ECS"}, "tags": [{"key": "quorate:compose-project", "value": "shop"}],
            }]},
            "DescribeTaskDefinition": {"taskDefinition": {
                "containerDefinitions": [{
                    "name": "db", "image": "postgres:17", "environment": [{"name": "MOTD", "value": MARKUP}],
                    "secrets": [{"name": "PASSWORD", "valueFrom": "db-password"}], "mountPoints": [{"sourceVolume": "data", "containerPath": "/var/db"}],
                }],
                "volumes": [{"name": "data", "dockerVolumeConfiguration": {"scope": "shared", "labels": {"quorate.sticky": "true"}}}],
            }},
            "DescribeVolumeBackups": {"volumes": [{"name": "data", "hostname": "host-1", "companions": ["wal"], "backups": [{"id": "b2", "damaged": true}, {"id": "b1"}]}]},
            "RestoreVolume": {"id": "j1"},
            "DescribeVolumeJob": {"id": "j1", "kind": "RESTORE", "status": "FAILED", "reason": MARKUP},
        });
        Self {
            responses,
            denied: vec!["GetSecretValue", "GetParameter"],
        }
    }

    fn allows(&self, operation: &str, input: &Value) -> bool {
        !self.denied.contains(&operation) && input.get("cluster").is_none_or(|it| it == "team")
    }

    fn answer(&self, call: &ApiCall) -> Value {
        assert!(
            self.allows(call.operation, &call.input),
            "{} is denied",
            call.operation
        );
        match call.input["operation"].as_str() {
            Some(asked) if !self.allows(asked, &call.input["input"]) => json!({"reason": "denied"}),
            _ => self.responses[call.operation].clone(),
        }
    }

    fn visit(&self, url: &str, form: Option<&str>) -> Visit {
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let params = |text: &str| Params::parse(text.as_bytes()).expect("there are few fields");
        let (sender, writes) = mpsc::channel();
        let api = self.clone();
        let request = Request {
            path: path.to_owned(),
            query: params(query),
            form: form.map(params),
            principal: String::new(),
            csrf: String::new(),
            now_s: 1e9,
            version: String::new(),
            is_refresh: false,
            nodes: Vec::new(),
            api: Arc::new(move |call| {
                let response = api.answer(&call);
                if WRITES.contains(&call.operation) {
                    sender.send(call.input).expect("the visit has not ended");
                }
                futures::future::ok(response).boxed()
            }),
        };
        let (status, text) = match respond(request).now_or_never() {
            Some(Reply::Html(status, html)) => (status, html),
            Some(Reply::Redirect(url)) => (303, url),
            _ => panic!("{url} gave neither a page nor a redirect"),
        };
        assert!(!text.contains(MARKUP), "{text}");
        Visit {
            status,
            text,
            writes: writes.try_iter().collect(),
        }
    }

    /// Checks that a page has all of the texts and changes nothing, and returns the page.
    fn shows(&self, url: &str, texts: &[&str]) -> String {
        let page = self.visit(url, None);
        assert_eq!((page.status, page.writes.len()), (200, 0), "{}", page.text);
        for text in texts {
            assert!(page.text.contains(text), "{text} is not in {}", page.text);
        }
        page.text
    }

    fn refuses(&self, url: &str, form: &str, reason: &str) {
        let page = self.visit(url, Some(form));
        assert_eq!((page.status, page.writes.len()), (400, 0), "{url} {form}");
        assert!(page.text.contains(reason), "{}", page.text);
    }
}

/// The hidden field of a rollback form, as a browser posts it.
fn plan_field(page: &str) -> String {
    let (_, rest) = page
        .split_once(r#"name="plan" value=""#)
        .expect("the form has the field");
    format!("plan={}", rest.split('"').next().unwrap_or_default())
}

#[test]
fn a_project_links_to_its_parts() {
    let api = FakeApi::new();
    api.shows(
        "projects",
        &["/projects/shop", "Failed", "laptop:/src/shop"],
    );
    let page = api.shows(
        "projects/shop",
        &[
            "Version 5 failed",
            "/services/shop-db",
            "/volumes/data",
            "2.0 KiB",
            "href=\"https://shop.test",
            ROLL_BACK,
        ],
    );
    assert!(!page.contains("href=\"javascript"));
}

#[test]
fn a_project_without_versions_cannot_be_rolled_back() {
    let mut api = FakeApi::new();
    api.responses["DescribeProjects"]["projects"][0]["versions"] = json!([]);
    assert!(
        !api.shows("projects/shop", &["An earlier release"])
            .contains(ROLL_BACK)
    );
    api.refuses(ROLL_BACK, "", "no earlier applied version");
}

#[test]
fn no_version_from_before_a_down_is_offered() {
    let mut api = FakeApi::new();
    api.responses["DescribeProjects"]["projects"][0]["versions"][2] =
        json!({"number": 3, "status": "APPLIED", "action": "down"});
    assert!(!api.shows("projects/shop", &[]).contains(ROLL_BACK));
    api.refuses(ROLL_BACK, "", "no earlier applied version");
}

#[test]
fn a_rollback_returns_to_the_applied_version_that_was_shown() {
    let api = FakeApi::new();
    for (query, version) in [("", 2), ("?to=1", 1)] {
        let url = format!("{ROLL_BACK}{query}");
        let form = plan_field(&api.shows(&url, &["image: 2 to 1"]));
        let expected = json!({"cluster": "team", "name": "shop", "action": "rollback", "toVersion": version, "acceptRisks": false});
        assert_eq!(api.visit(&url, Some(&form)).writes, [expected]);
    }
    for version in ["3", "4", "5", "-1", "x"] {
        api.refuses(&format!("{ROLL_BACK}?to={version}"), "", "with that number");
    }
}

#[test]
fn a_rollback_accepts_only_risks_that_were_shown_and_confirmed() {
    let mut api = FakeApi::new();
    api.responses["PlanProject"]["risks"] = json!(["db would lose a volume."]);
    let form = plan_field(&api.shows(ROLL_BACK, &["db would lose a volume."]));
    api.refuses(ROLL_BACK, &form, "Accept the risks");
    let confirmed = format!("{form}&confirmed=yes");
    let preview = api.visit(ROLL_BACK, Some(&format!("{confirmed}&preview=1")));
    assert!(preview.writes.is_empty());
    assert_eq!(
        api.visit(ROLL_BACK, Some(&confirmed)).writes[0]["acceptRisks"],
        true
    );
    api.responses["PlanProject"]["risks"] = json!([MARKUP]);
    api.refuses(ROLL_BACK, &confirmed, "The plan has changed");
}

#[test]
fn a_service_shows_its_configuration_and_restarts() {
    let api = FakeApi::new();
    api.shows(
        "services/shop-db",
        &["postgres:17", "/projects/shop", "/restart"],
    );
    api.shows(
        "services/shop-db/configuration",
        &["MOTD", "db-password", "/volumes/data", "/var/db"],
    );
    let expected = json!({"cluster": "team", "service": "shop-db", "forceNewDeployment": true});
    assert_eq!(
        api.visit("services/shop-db/restart", Some("")).writes,
        [expected]
    );
}

#[test]
fn a_restore_needs_a_backup_and_a_confirmation_and_leads_to_its_job() {
    let api = FakeApi::new();
    let url = "volumes/data/restore";
    api.shows("volumes/data", &["host-1", url, "/back-up"]);
    api.shows(url, &["data, wal", "b2 (damaged)"]);
    api.refuses(url, "backup=b1", "Confirm that");
    api.refuses(url, "confirmed=yes", "no such backup");
    let started = api.visit(url, Some("backup=b1&confirmed=yes"));
    assert_eq!(
        started.writes,
        [json!({"cluster": "team", "name": "data", "backup": "b1"})]
    );
    assert_eq!(started.text, "/console/volumes/data/jobs/j1");
    api.shows(
        "volumes/data/jobs/j1",
        &["Restore j1", "Failed", "alert(1)"],
    );
}

#[test]
fn a_reader_gets_pages_without_actions_and_causes_no_denials() {
    let mut api = FakeApi::new();
    api.denied.extend(WRITES);
    api.denied
        .extend(["PlanProject", "ListVolumes", "DescribeTaskDefinition"]);
    for action in [
        ROLL_BACK,
        "services/shop-db/restart",
        "volumes/data/back-up",
        "volumes/data/restore",
    ] {
        let (page, _) = action
            .rsplit_once('/')
            .expect("an action belongs to a page");
        assert!(!api.shows(page, &[]).contains(action), "{action}");
        assert_eq!(api.visit(action, None).status, 403, "{action}");
    }
}

#[test]
fn a_service_shows_its_running_experiment_and_a_report_shows_its_timeline() {
    let mut api = FakeApi::new();
    api.responses["DescribeExperiments"] = json!({"experiments": [
        {"id": "EXPnow", "description": MARKUP, "services": ["shop-db"]},
        {"id": "EXPold", "endedAt": 1, "services": ["shop-db"]},
    ]});
    api.responses["DescribeChaosReports"] = json!({"reports": [{
        "id": "r1", "service": "shop-db", "verdict": "failed", "probe": MARKUP, "causes": [{"code": MARKUP, "message": MARKUP}],
        "faults": [{"name": MARKUP, "experiment": "EXPold", "reasons": [MARKUP], "startMs": 1000, "endMs": 2000, "recoveryMs": 1500}],
        "periodMs": 1000, "timeline": [{"sent": 10}, {"sent": 10, "failed": 5}],
    }]});
    assert!(
        !api.shows("services/shop-db", &["EXPnow"])
            .contains("EXPold")
    );
    api.shows("chaos", &["EXPnow", "EXPold", "/chaos/r1"]);
    api.shows("chaos/r1", &["1.5 s", r#"x="50.00%""#, r#"height="45""#]);
    api.denied.push("DescribeExperiments");
    assert!(!api.shows("services/shop-db", &[]).contains("EXPnow"));
}
