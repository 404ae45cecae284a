//! Whole Compose files, as people write them.
#![allow(clippy::unwrap_used)]

use serde_json::json;

use super::*;

fn project(text: &str, files: &[(&str, &str)]) -> Result<Project> {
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
    environment: {MODE: live, TAG: 2, EMPTY: "", DEBUG: false}
    env_file: [{path: missing.env, required: false}]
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
    let long = project(long, &[("key.txt", "live")]).unwrap();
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
            [("compose/my-shop/secrets/key".to_owned(), "live".to_owned())].into()
        );
    }
    assert_eq!(
        (&short.services[1].definition, &short.services[1].ports),
        (&long.services[1].definition, &long.services[1].ports)
    );
    let container = &short.services[1].definition["containerDefinitions"][0];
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
        project.services[1].definition["volumes"][0]["name"],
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
    let container = &project.services[0].definition["containerDefinitions"][0];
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
        let points = &one.definition["containerDefinitions"][0]["mountPoints"];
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
            service.definition.to_string().contains("quorate.sticky"),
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
