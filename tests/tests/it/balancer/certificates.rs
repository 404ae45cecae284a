//! TLS with certificates that are imported, from the cluster's CA, and from an ACME directory.

use quorate_tests::tools::{Aws, run};

use super::backend::Stage;
use super::*;

/// Writes `NAME.pem` and `NAME.key`, and returns the path without the ending.
fn self_signed(stage: &Stage, name: &str) -> String {
    let path = stage.cluster.directory().join(name).display().to_string();
    let words = format!(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -addext subjectAltName=DNS:{name} -addext basicConstraints=CA:FALSE -keyout {path}.key -out {path}.pem"
    );
    let _ = run("openssl", &words.split(' ').collect::<Vec<_>>());
    path
}

async fn request(ecs: &Ecs, name: &str) -> Value {
    ecs.client()
        .call_service("acm", "RequestCertificate", json!({"DomainName": name}))
        .await
        .unwrap()
}

#[tokio::test]
async fn the_certificate_is_chosen_by_sni() {
    let stage = Stage::start().await;
    let (ecs, path, aws) = (
        &stage.ecs,
        self_signed(&stage, "own.test"),
        Aws::at(&stage.cluster, "n1"),
    );
    let endpoint = format!(
        "--endpoint-url=http://{}",
        stage.cluster.living_nodes().next().unwrap().1.api
    );
    let imported = aws.run(&[
        "acm",
        "import-certificate",
        &endpoint,
        &format!("--certificate=fileb://{path}.pem"),
        &format!("--private-key=fileb://{path}.key"),
    ]);
    let requested = request(ecs, "*.shop.test").await;
    let listener = listener(
        ecs,
        &stage.balancer,
        443,
        &stage.group,
        json!({"Protocol": "HTTPS", "Certificates": [requested]}),
    )
    .await;
    let arn = format!(
        "CertificateArn={}",
        imported["CertificateArn"].as_str().unwrap()
    );
    let _ = aws.run(&[
        "elbv2",
        "add-listener-certificates",
        &endpoint,
        "--listener-arn",
        listener.as_str().unwrap(),
        "--certificates",
        &arn,
    ]);
    let chain = ecs
        .client()
        .call_service("acm", "GetCertificate", requested)
        .await
        .unwrap();
    std::fs::write(
        format!("{path}.ca"),
        chain["CertificateChain"].as_str().unwrap(),
    )
    .unwrap();
    until_curl(
        &format!("--cacert {path}.pem --resolve own.test:443:127.0.0.1 https://own.test"),
        "x-forwarded-proto: https",
    )
    .await;
    until_curl(
        &format!("-i --cacert {path}.ca --resolve a.shop.test:443:127.0.0.1 https://a.shop.test"),
        "HTTP/2 200",
    )
    .await;

    // A TLS listener in front of a target that speaks TLS itself: here the first listener.
    let (network, inner) = (
        balancer(ecs, "net", json!({"Type": "network"})).await,
        group(ecs, "inner", json!({"Protocol": "TLS"})).await,
    );
    super::listener(
        ecs,
        &network,
        444,
        &inner,
        json!({"Protocol": "TLS", "Certificates": [imported]}),
    )
    .await;
    register(ecs, &inner, &[443]).await;
    until_curl(
        &format!("--cacert {path}.pem --resolve own.test:444:127.0.0.1 https://own.test:444"),
        "x-forwarded-port: 443",
    )
    .await;
}

/// Starts Pebble as the ACME server. Its root certificate is at the returned path plus `.ca`.
async fn pebble(stage: &Stage, resolver: &str) -> (String, [tokio::process::Child; 2]) {
    let path = self_signed(stage, "localhost");
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
        "certificate": format!("{path}.pem"), "privateKey": format!("{path}.key"),
    }});
    std::fs::write(format!("{path}.json"), config.to_string()).unwrap();
    let start = |words: &str| {
        let mut words = words.split(' ');
        tokio::process::Command::new(words.next().unwrap())
            .args(words)
            .env("PEBBLE_VA_NOSLEEP", "1")
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    };
    let servers = [
        start("pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6="),
        start(&format!("pebble -config {path}.json -dnsserver {resolver}")),
    ];
    let root = format!("--cacert {path}.pem https://localhost:15000/roots/0");
    until_curl(&root, "END CERTIFICATE").await;
    std::fs::write(format!("{path}.ca"), curl(&root)).unwrap();
    let _ = Operator::of(&stage.cluster).ok(&[
        "lb",
        "configure",
        "--acme-directory",
        "https://localhost:14000/dir",
        "--acme-roots",
        &format!("{path}.pem"),
    ]);
    (path, servers)
}

#[tokio::test]
async fn an_acme_directory_issues_after_a_challenge_through_the_balancer() {
    let stage = Stage::start().await;
    let (ecs, (path, _servers)) = (&stage.ecs, pebble(&stage, "127.0.0.1:8053").await);
    let certificate = request(ecs, "shop.example.com").await;
    listener(
        ecs,
        &stage.balancer,
        443,
        &stage.group,
        json!({"Protocol": "HTTPS", "Certificates": [certificate]}),
    )
    .await;
    until_curl(
        &format!(
            "--cacert {path}.ca --resolve shop.example.com:443:127.0.0.1 https://shop.example.com"
        ),
        "port 900",
    )
    .await;
    assert!(
        curl("-H Host:shop.example.com 127.0.0.1/.well-known/acme-challenge/x")
            .contains("port 900"),
        "the application keeps its own challenges"
    );
}

#[tokio::test]
async fn an_acme_directory_issues_a_wildcard_after_a_challenge_in_a_hosted_zone() {
    let stage = Stage::start().await;
    let (ecs, (path, _servers)) = (&stage.ecs, pebble(&stage, "127.0.0.1:53").await);
    let call = async |service, operation, input| {
        ecs.client()
            .call_service(service, operation, input)
            .await
            .unwrap()
    };
    let zone = call(
        "route53",
        "CreateHostedZone",
        json!({"Name": "example.com", "CallerReference": "a"}),
    )
    .await["HostedZone"]["Id"]
        .take();
    let certificate = call("acm", "RequestCertificate", json!({"DomainName": "*.example.com", "SubjectAlternativeNames": ["example.com"], "ValidationMethod": "DNS"})).await;
    let record = call("acm", "DescribeCertificate", certificate.clone()).await["Certificate"]["DomainValidationOptions"][0]["ResourceRecord"].take();
    let changes = [record, json!({"Name": "ns-1.example.com", "Type": "A", "Value": "127.0.0.1"})]
.map(|it| json!({"Action": "CREATE", "ResourceRecordSet": {"Name": it["Name"], "Type": it["Type"], "TTL": 60, "ResourceRecords": [{"Value": it["Value"]}]}}));
    call(
        "route53",
        "ChangeResourceRecordSets",
        json!({"HostedZoneId": zone, "ChangeBatch": {"Changes": changes}}),
    )
    .await;
    listener(
        ecs,
        &stage.balancer,
        443,
        &stage.group,
        json!({"Protocol": "HTTPS", "Certificates": [certificate]}),
    )
    .await;
    until_curl(
        &format!(
            "--cacert {path}.ca --resolve any.example.com:443:127.0.0.1 https://any.example.com"
        ),
        "port 900",
    )
    .await;
    assert!(
        !call(
            "route53",
            "ListResourceRecordSets",
            json!({"HostedZoneId": zone})
        )
        .await
        .to_string()
        .contains("_acme-challenge")
    );
}
