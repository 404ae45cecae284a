//! Whole Compose files, as people write them.
#![allow(clippy::unwrap_used)]

use serde_json::json;

use super::*;

pub(super) fn project(text: &str, files: &[(&str, &str)]) -> Result<Project> {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files.iter().chain(&[("compose.yaml", text)]) {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.with_file_name("")).unwrap();
        std::fs::write(path, content).unwrap();
    }
    Sources::read(Selection {
        directory: directory.path().to_owned(),
        name: Some("My_Shop".to_owned()),
        variables: [
            ("TAG".to_owned(), "2".to_owned()),
            ("PWD".to_owned(), directory.path().display().to_string()),
        ]
        .into(),
        ..Selection::default()
    })?
    .project(&[], &BTreeMap::new())
}

#[test]
#[expect(clippy::too_many_lines, reason = "one test")]
fn short_and_long_syntax_give_the_same_project() {
    let short = r#"
x-base: &base
  image: web:${TAG:-1}
  restart: unless-stopped
services:
  web:
    <<: *base
    command: serve --title "two words"
    environment: [MODE=$MODE, TAG, UNSET, "EMPTY="]
    env_file: web.env
    ports: [8080:80, "53:53/udp"]
    volumes: ["data:/data:ro"]
    secrets: [key]
    depends_on: [db]
    mem_limit: 0.5g
  db: {image: db}
  debug: {image: tools, profiles: [debug]}
volumes:
  data:
secrets:
  key: {environment: MODE}
"#;
    let long = r#"
version: "3.9"
services:
  db: {image: db}
  web:
    image: web:2
    command: [serve, --title, two words]
    environment: {MODE: $MODE, TAG: $TAG, EMPTY: ""}
    env_file: [{path: missing.env, required: false}, {path: web.env}]
    ports: [{target: 80, published: "8080"}, {target: 53, published: 53, protocol: udp}]
    volumes: [{type: volume, source: data, target: /data, read_only: true}]
    secrets: [{source: key, target: key}]
    depends_on: {db: {condition: service_started}}
    deploy: {replicas: 1, resources: {limits: {memory: 512M}}}
volumes: {data: {}}
secrets: {key: {file: key.txt}}
"#;
    let short = project(
        short,
        &[
            (".env", "TAG=0\nMODE=live\n"),
            ("web.env", "DEBUG=false\nMODE=overridden\n"),
        ],
    )
    .unwrap();
    let long = project(
        long,
        &[
            ("key.txt", "live"),
            (".env", "MODE=live\n"),
            ("web.env", "DEBUG=false\n"),
        ],
    )
    .unwrap();
    for project in [&short, &long] {
        assert_eq!(
            (project.name.as_str(), &project.notes.all()[..]),
            ("my-shop", &[][..])
        );
        assert_eq!(
            Vec::from_iter(
                project
                    .services
                    .iter()
                    .map(|one| (one.family.as_str(), one.awaited))
            ),
            [
                ("my-shop-db", Some(Condition::Started)),
                ("my-shop-web", None)
            ]
        );
        assert_eq!(
            project.secrets,
            [
                ("env/web/DEBUG", "false"),
                ("env/web/MODE", "live"),
                ("env/web/TAG", "2"),
                ("secrets/key", "live")
            ]
            .map(|(name, value)| (format!("compose/my-shop/{name}"), value.to_owned()))
            .into()
        );
    }
    assert_eq!(
        (&short.services[1].definition, &short.services[1].ports),
        (&long.services[1].definition, &long.services[1].ports)
    );
    let container = &json!(short.services[1].definition)["containerDefinitions"][0];
    assert_eq!(
        (&container["memory"], &container["secrets"][0]["name"]),
        (&json!(512), &json!("/run/secrets/key"))
    );
    assert_eq!(
        container["mountPoints"],
        json!([{"sourceVolume": "my-shop_data", "containerPath": "/data", "readOnly": true}])
    );
}

#[test]
fn no_value_from_outside_the_file_is_in_a_definition() {
    let text = "services: {web: {image: i, command: [serve, '--password=${PW}'], env_file: web.env, environment: [URL=db://me:$PW@db, PLAIN=shown],
        healthcheck: {test: 'check $PW'}, logging: {driver: splunk, options: {splunk-token: $PW, splunk-url: 'https://logs'}}}}";
    let found = project(
        text,
        &[(".env", "PW=hunter2\n"), ("web.env", "TOKEN=sesame\n")],
    )
    .unwrap();
    let definition = json!(found.services[0].definition).to_string();
    assert!(
        !definition.contains("hunter2")
            && !definition.contains("sesame")
            && definition.contains("shown"),
        "{definition}"
    );
    let values = BTreeSet::from_iter(found.secrets.values().map(String::as_str));
    assert_eq!(
        values,
        [
            "--password=hunter2",
            "check hunter2",
            "db://me:hunter2@db",
            "hunter2",
            "sesame"
        ]
        .into()
    );
}

#[test]
fn thousands_of_values_from_env_files_take_little_room() {
    let values = String::from_iter((0..600).map(|n| format!("SOME_LONG_KEY_{n}=value-{n}\n")));
    let services = Vec::from_iter((0..8).map(|n| format!("s{n}: {{image: i, env_file: all.env}}")));
    let text = format!("services: {{{}}}", services.join(", "));
    let found = project(&text, &[("all.env", &values)]).unwrap();
    let specification = json!(found.specification("laptop")).to_string();
    assert!(specification.len() < 400 << 10 && !specification.contains("value-"));
    assert_eq!(found.secrets.len(), 8);
    let packed: Value = serde_json::from_str(found.secrets.values().next().unwrap()).unwrap();
    assert_eq!(packed["SOME_LONG_KEY_599"], "value-599");
}

#[test]
fn the_specification_names_the_keys_from_env_files() {
    let text = "services: {my.web: {image: i, env_file: web.env, environment: [MODE=live]}}";
    let found = project(text, &[("web.env", "TOKEN=1\nMODE=test\n")]).unwrap();
    assert_eq!(
        json!(found.specification("laptop").env_file_keys),
        json!({"my-web": ["TOKEN"]})
    );
}

#[test]
fn what_is_not_applied_is_harmless_or_a_risk() {
    let text = r#"
services:
  web:
    image: web$SUFFIX
    ports: ["[::1]:80:80"]
    volume: [./data:/data]
    deploy: {placement: {constraints: [a]}}
    networks: [lan]
networks: {lan: {driver: macvlan}}
"#;
    let notes = project(text, &[]).unwrap().notes;
    assert_eq!(
        notes.in_one_line(),
        "web.deploy.placement (not applied); $SUFFIX (not set, so empty)"
    );
    assert_eq!(
        Vec::from_iter(notes.risks.iter().filter_map(|it| it.split(':').next())),
        [
            "networks.lan.driver",
            "services.web.ports[0]",
            "services.web.volume"
        ]
    );
}

#[test]
fn a_file_that_cannot_work_is_refused_with_the_key() {
    for (services, expected) in [
        ("{a: {build: .}}", "Dockerfile does not exist"),
        ("{a: 5}", "services.a"),
        (
            "{a: {image: i, ports: ['80:http']}}",
            "services.a.ports[0]: expected ports",
        ),
        ("{a: {extends: b}, b: {extends: a}}", "extends"),
        (
            "{a: {image: i, ports: ['80:80']}, b: {image: i, ports: ['80:81']}}",
            "port 80 is used twice",
        ),
        (
            "{a: {image: i, depends_on: [b]}, b: {image: i, depends_on: [a]}}",
            "cycle",
        ),
        ("{a: {image: i, depends_on: [c]}}", "no enabled service c"),
        (
            "{a: {image: i, volumes: ['other:/x']}}",
            "other is not in the top-level `volumes`",
        ),
        (
            "{a: {image: i, volumes: ['data:/x'], scale: 2}}",
            "only one replica",
        ),
        (
            "{a: {image: i, mem_limit: much}}",
            "services.a.mem_limit: expected a size",
        ),
        (
            "{a: {image: '${IMAGE:?name it}'}}",
            "services.a.image: the variable IMAGE is required: name it",
        ),
        ("{}", "1 to 100 services"),
    ] {
        let error = project(&format!("services: {services}\nvolumes: {{data: }}"), &[])
            .err()
            .unwrap();
        assert!(error.contains(expected), "{services}: {error}");
    }
}

#[test]
fn a_written_path_is_a_sticky_volume_with_a_lasting_name_and_a_read_one_is_copied() {
    let text = r#"
services:
  db: {image: i, volumes: ["./data:/data", "./app.db:/app.db", "./site:/site:ro", "./db.conf:/db.conf"]}
  dump: {image: i, volumes: ["${PWD}/data/:/data:ro"]}
"#;
    let project = project(
        text,
        &[
            ("data/row", "1"),
            ("app.db", ""),
            ("site/index", "1"),
            ("db.conf", "a"),
        ],
    )
    .unwrap();
    let seeds = Vec::from_iter(
        project
            .seeds
            .iter()
            .map(|(name, it)| (name.as_str(), it.is_data)),
    );
    assert_eq!(
        seeds,
        [
            ("db-mount-3", false),
            ("my-shop_app-db-e8574e", true),
            ("my-shop_data-3a6eb0", true)
        ]
    );
    assert_eq!(
        json!(project.services[1].definition)["volumes"][0]["name"],
        seeds[2].0
    );
    assert_eq!(Vec::from_iter(project.secrets.values()), ["a"]);
}

#[test]
fn a_single_file_that_sqlite_may_write_is_a_risk() {
    for (name, content, mode, risks) in [
        ("a.db", "", "rw", 1),
        ("store", "SQLite format 3", "rw", 1),
        ("a.db", "SQLite format 3", "ro", 0),
        ("a.db", "bolt", "rw", 0),
        ("acme.json", "", "rw", 0),
    ] {
        let text = format!("services: {{a: {{image: i, volumes: ['./{name}:/f:{mode}']}}}}");
        assert_eq!(
            project(&text, &[(name, content)])
                .unwrap()
                .notes
                .risks
                .len(),
            risks,
            "{text} {content}"
        );
    }
}

#[test]
fn a_health_check_has_the_default_timeout_of_compose() {
    let project = project("services: {a: {image: i, healthcheck: {test: x}}}", &[]).unwrap();
    let container = &json!(project.services[0].definition)["containerDefinitions"][0];
    assert_eq!(container["healthCheck"]["timeout"], 30);
}

#[test]
fn services_that_volumes_connect_get_a_common_one_if_they_lack_it() {
    let text = r#"
services:
  app: {image: i, volumes: ["static:/a"]}
  certbot: {image: i, volumes: ["certs:/a"]}
  nginx: {image: i, volumes: ["static:/a", "certs:/b"]}
  db: {image: i, volumes: ["data:/a"]}
  backup: {image: i, volumes: ["data:/a", "dumps:/b"]}
  cache: {image: i}
volumes: {static: , certs: , data: , dumps: }
"#;
    let project = project(text, &[]).unwrap();
    let colocated = project.services.iter().filter(|one| {
        let points = &json!(one.definition)["containerDefinitions"][0]["mountPoints"];
        points.to_string().contains("my-shop_quorate-colocation")
    });
    assert_eq!(
        BTreeSet::from_iter(colocated.map(|one| one.name.as_str())),
        ["app", "certbot", "nginx"].into()
    );
}

#[test]
fn data_outside_a_plain_volume_stays_on_its_instance_or_has_one_writer() {
    let text = "
services:
  disk: {image: i, volumes: [disk:/d]}
  moved: {image: i, volumes: [/var/lib/docker/volumes/old/_data:/d]}
  nfs: {image: i, volumes: [nfs:/d]}
  ordered: {image: i, volumes: [/etc/localtime:/t], deploy: {update_config: {order: stop-first}}}
  reader: {image: i, volumes: [/srv:/d:ro]}
  writer: {image: i, volumes: [/srv/d:/d, /etc/localtime:/t]}
volumes:
  disk: {driver_opts: {type: ext4, device: /dev/sdb1}}
  nfs: {driver_opts: {type: nfs4, device: ':/d'}}
";
    for service in project(text, &[]).unwrap().services {
        let (name, is_sticky) = (
            &*service.name,
            json!(service.definition)
                .to_string()
                .contains("quorate.sticky"),
        );
        assert_eq!(is_sticky, !matches!(name, "nfs" | "ordered"), "{name}");
        assert!(is_sticky || service.stops_first, "{name}");
    }
}

#[test]
fn what_would_open_a_port_or_skip_a_step_is_a_risk() {
    let text = "
services:
  a: {image: i, pre_stop: [{command: save}], post_start: [], runtime: runc, cpu_shares: 4096, volumes: [/mnt:/mnt:rshared]}
networks:
  default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}
";
    let risks = project(text, &[]).unwrap().notes.risks;
    assert_eq!(
        Vec::from_iter(
            risks
                .iter()
                .filter_map(|it| it.split(':').next()?.rsplit('.').next())
        ),
        ["driver_opts", "pre_stop", "propagation"]
    );
}

#[test]
fn two_included_files_cannot_define_one_service() {
    let files = [
        ("a.yaml", "services: {db: {image: a}}"),
        ("b.yaml", "services: {db: {image: b}}"),
    ];
    assert!(
        project("include: [a.yaml, b.yaml]", &files).is_err_and(|why| why.contains("two files"))
    );
    assert!(project("include: [a.yaml, a.yaml]", &files).is_ok());
}

fn urls(project: &Project) -> Vec<String> {
    project
        .services
        .iter()
        .flat_map(|it| &it.domains)
        .map(|it| format!("{} {}", it.url, it.container_port))
        .collect()
}

#[test]
fn x_quorate_gives_domains_and_refuses_mistakes() {
    let with = |keys: &str| {
        project(
            &format!("services: {{a: {{image: i, ports: ['81:3000'], x-quorate: {keys}}}}}"),
            &[],
        )
    };
    let good = with("[{host: A.test}, {hosts: [b.test], tls: false, port: 9, public_port: 82}]");
    assert_eq!(
        urls(&good.unwrap()),
        ["https://a.test 3000", "http://b.test:82 9"]
    );
    for (keys, expected) in [
        ("{hots: a.test}", "hots is unknown"),
        ("a.test", "expected a mapping"),
        ("{host: 'a.test/x'}", "not a host name"),
        ("{host: [a.test, a.test]}", "already leads"),
        ("{host: a.test, port: 0}", "expected a port"),
        ("{host: a.test, public_port: 81}", "needs port 81"),
    ] {
        assert!(
            with(keys).is_err_and(|why| why.contains(expected)),
            "{keys}"
        );
    }
}

#[test]
fn traefik_labels_never_admit_more_than_traefik() {
    let with = |more: &str| {
        let text = "
services:
  a:
    image: i
    labels:
      R.a.rule: Host(`a.test`) || Host(`b.test`)
      R.a.tls.certresolver: le
      traefik.http.services.a.loadbalancer.server.port: 3000
";
        project(
            &format!("{text}{more}").replace("R.", "traefik.http.routers."),
            &[],
        )
        .unwrap()
    };
    let open = with("");
    assert_eq!(urls(&open), ["https://a.test 3000", "https://b.test 3000"]);
    assert_eq!(
        open.notes.all(),
        ["services.a.labels.traefik.http.routers.a.tls.certresolver: not applied"]
    );
    for more in [
        "      R.a.middlewares: auth@file",
        "      R.a.entrypoints: vpn",
        "      R.a.tls.options: mutual",
        "      R.b.rule: Host(`a.test`) && PathPrefix(`/admin`)",
        "  b: {image: i, labels: ['R.b.rule=PathPrefix(`/admin`)']}",
        "  proxy: {image: 'traefik:3', ports: ['443:443']}",
    ] {
        let closed = with(more);
        assert!(
            urls(&closed).is_empty() && !closed.notes.risks.is_empty(),
            "{more}"
        );
    }
    let block = with("      R.c.rule: |\n        Host(`c.test`)\n        || Host(`d.test`)\n");
    assert_eq!(urls(&block).len(), 4);
    let published = with("    ports: ['80:3000']");
    assert!(urls(&published).is_empty() && published.notes.risks.is_empty());
}

#[test]
fn the_specification_has_the_origin_the_variables_and_missing_paths() {
    let text = "services: {a: {image: 'i:${V:-1}', environment: [TAG, KEY], volumes: [./gone:/d]}}";
    let config = "[remote \"origin\"]\n url = https://me:token@git.test:8443/a/b.git";
    let found = project(text, &[(".env", ""), (".git/config", config)])
        .unwrap()
        .specification("laptop");
    assert_eq!(
        json!(found.variables),
        json!({"KEY": "blank", "TAG": "set", "V": "defaulted"})
    );
    assert_eq!(found.origin.repository, "git.test/a/b");
    assert_eq!(json!(found.origin.files), json!([".env", "compose.yaml"]));
    assert!(
        found
            .directories
            .values()
            .any(|it| it.path == "gone" && it.is_empty && !it.has_seed)
    );
    assert!(!found.services[0].sets_replicas);
}

#[test]
fn long_names_work_and_stay_distinct() {
    let [fits, long, longer] = [62, 63, 64].map(|it| project_name(&"a".repeat(it)).unwrap());
    assert_eq!(fits, "a".repeat(62));
    assert!(long.len() == 62 && long != longer);
    assert!(
        project(
            &format!("services: {{{}: {{image: i}}}}", "s".repeat(100)),
            &[]
        )
        .is_ok()
    );
}

#[test]
fn repeated_includes_are_bounded() {
    let [top, a, b] = ["a,", "b,", "c,"].map(|it| format!("include: [{}]", it.repeat(200)));
    assert!(
        project(&top, &[("a", &a), ("b", &b), ("c", "{}")])
            .is_err_and(|why| why.contains("more than 64 MiB; repeat less"))
    );
}

#[test]
fn data_that_compose_keeps_under_another_name_is_a_risk() {
    let text = "services: {a: {image: i, volumes: ['data:/d', /anonymous]}}\nvolumes: {data: }";
    let project = project(text, &[]).unwrap();
    let definition = json!(project.services[0].definition);
    let volumes = quorate_presentation::list(&definition, "/volumes");
    let new = volumes
        .iter()
        .map(|it| quorate_presentation::text(it, "/name"))
        .collect();
    let engine = handover::Engine {
        containers: vec![
            serde_json::from_value(json!({
                "Config": {"Labels": {"com.docker.compose.service": "a"}},
                "Mounts": [{"Type": "volume", "Name": "0f", "Destination": "/anonymous"}],
            }))
            .unwrap(),
        ],
        volumes: vec![serde_json::from_value(json!({"Name": "my_shop_data"})).unwrap()],
        stopped_at: None,
        runs_all_tasks: true,
    };
    assert_eq!(project.handover_risks(&new, &engine).len(), 2);
    assert!(project.handover_risks(&BTreeSet::new(), &engine).is_empty());
}

#[test]
fn a_misspelt_extension_gets_a_note() {
    let text = "services: {web: {image: web, x-qourate: {port: 80}, x-other: 1}}";
    assert_eq!(
        project(text, &[]).unwrap().notes.in_one_line(),
        "web.x-qourate (ignored, but looks like x-quorate)"
    );
}

#[test]
fn deploy_labels_are_merged_in_either_form() {
    let base = "services: {web: {image: web, expose: [80], deploy: {labels: ['traefik.http.routers.a.middlewares=auth', 'traefik.http.middlewares.auth.basicauth.users=u:p']}}}";
    let over =
        "services: {web: {deploy: {labels: {traefik.http.routers.a.rule: 'Host(`a.example`)'}}}}";
    let found = project(base, &[("compose.override.yaml", over)]).unwrap();
    assert!(found.services[0].domains.is_empty());
    assert!(!found.notes.risks.is_empty());
    assert!(
        !found
            .notes
            .all()
            .contains(&"services.web.deploy.labels: not applied")
    );
}

#[test]
fn contradictory_counts_and_unknown_references_are_errors() {
    for (text, why) in [
        (
            "services: {a: {image: i, scale: 2, deploy: {replicas: 3}}}",
            "2 contradicts deploy.replicas",
        ),
        (
            "services: {a: {image: i}, b: {extends: {service: a, fiel: b.yaml}}}",
            "fiel is unknown",
        ),
        (
            "include: [{path: b.yaml, envfile: b.env}]",
            "envfile is unknown",
        ),
    ] {
        let found = project(text, &[("b.yaml", "services: {a: {image: i}}")]);
        assert!(found.is_err_and(|it| it.contains(why)), "{text}");
    }
}
