//! Rotation of the CA, the operator's own certificate, and handshakes that stall.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::tools::run;
use serde_json::json;

use super::Site;
use crate::load::Load;

#[tokio::test]
async fn the_ca_is_rotated_under_load_and_an_agent_that_was_off_gets_back_in() {
    let mut site = Site::start(3, 2).await;
    let ecs = site.ecs();
    let definition = ecs.register_sleeper("steady").await;
    let tasks = ecs.run(&definition, 2).await;
    ecs.running(&tasks).await;
    let ca_key = |site: &Site, node| {
        run(
            "openssl",
            &[
                "x509",
                "-noout",
                "-pubkey",
                "-in",
                &site.file(node, "ca.pem").to_string_lossy(),
            ],
        )
    };
    let (processes, old) = (site.cluster.task_processes(), ca_key(&site, "n1"));
    site.cluster.stop("a2").unwrap();
    let load = Load::of(|| site.ecs());
    for _ in 0..2 {
        let mut rotate = tokio::process::Command::from(site.operator.command(&["ca", "rotate"]));
        let rotated = rotate.output().await.unwrap();
        assert!(rotated.status.success(), "{rotated:?}");
    }
    load.end().await;
    let new = ca_key(&site, "n1");
    assert_ne!(new, old);

    site.cluster.kill("n2").unwrap();
    for name in ["n2", "a2"] {
        site.start_again(name).await;
    }
    site.serving(5).await;
    ecs.stop(&ecs.run(&definition, 4).await).await;
    assert_eq!(site.cluster.task_processes(), processes);
    assert_eq!(ca_key(&site, "n2"), new);
}

#[tokio::test]
async fn the_key_file_is_rotated_under_load_and_the_old_one_opens_only_old_backups() {
    let mut site = Site::start(3, 1).await;
    let ecs = site.ecs();
    let definition = ecs.register_sleeper("steady").await;
    ecs.running(&ecs.run(&definition, 1).await).await;
    let path = |name: &str| site.cluster.directory().join(name).display().to_string();
    let [old_key, old_backup, new_backup, default_backup, restored] = [
        "old.key",
        "old.backup",
        "new.backup",
        "default.backup",
        "restored",
    ]
    .map(path);
    let new_key = site.file("n2", "secret.key").display().to_string();
    fs::copy(&new_key, &old_key).unwrap();
    let _ = site
        .operator
        .ok(&["backup", "save", &old_backup, "--key-file", &old_key]);

    let (processes, load) = (site.cluster.task_processes(), Load::of(|| site.ecs()));
    let mut rotate = tokio::process::Command::from(site.operator.command(&["key-file", "rotate"]));
    let rotated = rotate.output().await.unwrap();
    assert!(rotated.status.success(), "{rotated:?}");
    load.end().await;
    let keys =
        ["n1", "n2", "n3"].map(|node| fs::read_to_string(site.file(node, "secret.key")).unwrap());
    assert!(
        keys.iter()
            .all(|text| *text == keys[0] && text.lines().count() == 2)
    );

    let works = |verb, backup: &str, key: &str| {
        site.operator
            .run(&["backup", verb, backup, "--key-file", key])
            .0
            == 0
    };
    assert!(!works("save", &new_backup, &old_key) && works("save", &new_backup, &new_key));
    assert!(!works("inspect", &new_backup, &old_key) && works("inspect", &new_backup, &new_key));
    assert!(works("inspect", &old_backup, &old_key) && works("inspect", &old_backup, &new_key));

    let _ = site.operator.ok(&["backup", "save", &default_backup]);
    assert!(
        !works("inspect", &default_backup, &old_key) && works("inspect", &default_backup, &new_key)
    );

    // Started with the old file, the restored node must not open.
    let _ = site.operator.ok(&[
        "backup",
        "restore",
        &default_backup,
        "--data-dir",
        &restored,
        "--key-file",
        &new_key,
    ]);
    let any = "127.0.0.1:0";
    let server = [
        "server",
        "--data-dir",
        &restored,
        "--key-file",
        &old_key,
        "--api",
        any,
        "--peer",
        any,
        "--health",
        any,
    ];
    let mut server = tokio::process::Command::from(site.operator.command(&server));
    let ended = tokio::time::timeout(Duration::from_secs(30), server.kill_on_drop(true).output());
    let ended = ended.await.unwrap().unwrap();
    assert!(
        String::from_utf8_lossy(&ended.stderr).contains("lacks the key"),
        "{ended:?}"
    );

    for name in ["n1", "a1"] {
        site.cluster.kill(name).unwrap();
        if name == "n1" {
            assert_ne!(site.operator.run(&["key-file", "rotate"]).0, 0);
            assert_eq!(fs::read_to_string(&new_key).unwrap(), keys[0]);
        }
        site.start_again(name).await;
    }
    site.serving(4).await;
    ecs.stop(&ecs.run(&definition, 1).await).await;
    assert_eq!(site.cluster.task_processes(), processes);
}

#[tokio::test]
async fn the_operators_certificate_is_reloaded_and_a_profile_names_its_ca() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let issue = |ca: &str| {
        let script = "cd $0; new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
            $new -subj /CN=$1 -keyout ca.key -out $1.pem &&
            $new -subj /CN=api -CA $1.pem -CAkey ca.key -addext subjectAltName=IP:198.18.0.1 -addext basicConstraints=CA:FALSE -keyout api.key -out api.pem";
        run("sh", &["-c", script, &path(""), ca])
    };
    let _ = issue("first");
    let site = Site::init(
        1,
        0,
        &[
            "--tls-cert",
            &path("api.pem"),
            "--tls-key",
            &path("api.key"),
        ],
    )
    .await;
    let variable = |name| &site.variables[name];
    let credentials = format!(
        "[work]\naws_access_key_id = {}\naws_secret_access_key = {}\n",
        variable("AWS_ACCESS_KEY_ID"),
        variable("AWS_SECRET_ACCESS_KEY")
    );
    fs::write(path("credentials"), credentials).unwrap();
    let is_trusted = |ca: &str| {
        fs::write(
            path("config"),
            format!("[profile work]\nca_bundle = {}.pem\n", path(ca)),
        )
        .unwrap();
        let mut command = site.operator.command(&["cluster", "ls"]);
        command
            .env_remove("AWS_ACCESS_KEY_ID")
            .env_remove("AWS_SECRET_ACCESS_KEY")
            .env_remove("AWS_CA_BUNDLE");
        command
            .env("AWS_PROFILE", "work")
            .env("AWS_CONFIG_FILE", path("config"))
            .env("AWS_SHARED_CREDENTIALS_FILE", path("credentials"));
        command.output().unwrap().status.success()
    };
    assert!(is_trusted("first"));
    for (offered, chosen) in [("X25519:P-384", "X25519"), ("P-384", "secp384r1")] {
        let address = variable("AWS_ENDPOINT_URL_ECS").trim_start_matches("https://");
        let shown = run(
            "sh",
            &[
                "-c",
                "openssl s_client -groups $0 $1 </dev/null | grep 'Temp Key'",
                offered,
                address,
            ],
        );
        assert!(shown.contains(chosen), "{shown}");
    }
    fs::write(path("api.key"), "half written").unwrap();
    eventually("the node warns", TASK_LIMIT, || async {
        site.log("n1").contains("stays in use").then_some(())
    })
    .await;
    assert!(is_trusted("first"));
    let _ = issue("second");
    eventually("the new certificate is served", TASK_LIMIT, || async {
        is_trusted("second").then_some(())
    })
    .await;
    assert!(!is_trusted("first"));
    let endpoints = format!("{},https://127.0.0.1:1", variable("AWS_ENDPOINT_URL_ECS"));
    let refused = site
        .operator
        .command(&["cluster", "ls", "--endpoint-url", &endpoints])
        .env("AWS_CA_BUNDLE", path("first.pem"))
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("UnknownIssuer"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn stalled_handshakes_time_out_and_keep_no_node_out() {
    let mut site = Site::start(3, 0).await;
    let stall = |address: &String| {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(&[0x16, 3, 1]).unwrap();
        stream.set_read_timeout(Some(TASK_LIMIT)).unwrap();
        stream
    };
    let addresses = [
        site.address("n1", 6571),
        site.address("n2", 6571),
        site.address("n1", 6570),
    ];
    let stalled: Vec<TcpStream> = addresses.iter().cycle().take(600).map(stall).collect();
    site.cluster.kill("n2").unwrap();
    site.start_again("n2").await;
    site.cluster.kill("n3").unwrap();
    let ecs = site.ecs();
    eventually("n1 and n2 commit a write", TASK_LIMIT, || async {
        ecs.client().call("CreateCluster", json!({})).await.ok()
    })
    .await;
    for mut stream in stalled {
        let ended = stream
            .read_to_end(&mut Vec::new())
            .map_err(|error| error.kind());
        assert!(
            matches!(ended, Ok(_) | Err(std::io::ErrorKind::ConnectionReset)),
            "{ended:?}"
        );
    }
}
