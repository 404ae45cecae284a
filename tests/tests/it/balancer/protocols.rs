//! What the proxy does with requests: rules, actions, protocols, and bad input.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::backend::Stage;
use super::*;

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    stream
}

/// Sends a raw request, and returns everything received until the proxy closes the connection.
fn exchange(request: &str) -> String {
    let (mut stream, mut answer) = (connect(80), Vec::new());
    let _ = stream.write_all(request.as_bytes());
    if let Err(error) = stream.read_to_end(&mut answer) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    String::from_utf8_lossy(&answer).into_owned()
}

/// How many of 40 requests the first target answers.
fn share(arguments: &str) -> usize {
    curl(&format!("{arguments}?[1-40]"))
        .matches("port 9001")
        .count()
}

#[tokio::test]
async fn rules_choose_by_priority_and_actions_do_what_they_say() {
    let stage = Stage::start().await;
    let (ecs, head) = (
        &stage.ecs,
        curl(
            "-H X-Forwarded-For:192.0.2.1 -H X-Forwarded-Proto:https -H Connection:secret -H secret:1 127.0.0.1",
        ),
    );
    for line in [
        "x-forwarded-for: 192.0.2.1, 127.0.0.1\n",
        "x-forwarded-proto: http\n",
        "x-forwarded-port: 80\n",
        "host: 127.0.0.1\n",
    ] {
        assert!(head.contains(line) && !head.contains("secret"), "{head}");
    }
    assert_eq!(share("127.0.0.1/"), 20);
    let (first, empty) = (
        group(ecs, "first", json!({})).await,
        group(ecs, "empty", json!({})).await,
    );
    register(ecs, &first, &[9001]).await;
    let fixed = |text: &str| json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": text}}]);
    let path = |pattern: &str| json!([{"Field": "path-pattern", "Values": [pattern]}]);
    let weighted = json!([{"Type": "forward", "ForwardConfig": {"TargetGroups": [{"TargetGroupArn": first, "Weight": 1}, {"TargetGroupArn": empty, "Weight": 3}]}}]);
    let redirect = json!([{"Type": "redirect", "RedirectConfig": {"StatusCode": "HTTP_301", "Protocol": "HTTPS", "Port": "443", "Path": "/new/#{path}"}}]);
    let rules = [
        (
            json!([{"Field": "host-header", "Values": ["*.shop.test"]}]),
            fixed("host"),
            "-H Host:A.Shop.test:80 127.0.0.1/admin",
            "host",
        ),
        (
            path("/admin*"),
            fixed("path"),
            "--path-as-is 127.0.0.1/x/../%61dmin",
            "path",
        ),
        (
            json!([{"Field": "http-header", "HttpHeaderConfig": {"HttpHeaderName": "X-Tier", "Values": ["go?d"]}}]),
            fixed("header"),
            "-H x-tier:GOLD 127.0.0.1",
            "header",
        ),
        (
            json!([{"Field": "http-request-method", "HttpRequestMethodConfig": {"Values": ["PURGE"]}}]),
            fixed("method"),
            "-X PURGE 127.0.0.1",
            "method",
        ),
        (
            json!([{"Field": "query-string", "QueryStringConfig": {"Values": [{"Key": "v", "Value": "a b"}]}}]),
            fixed("query"),
            "127.0.0.1/?x&v=a%20b",
            "query",
        ),
        (
            json!([{"Field": "source-ip", "SourceIpConfig": {"Values": ["127.0.0.9/32"]}}]),
            fixed("source"),
            "--interface 127.0.0.9 127.0.0.1",
            "source",
        ),
        (
            path("/old*"),
            redirect,
            "-i 127.0.0.1/old%0d%0aa:b?q=1",
            "Location: https://127.0.0.1:443/new/old%0d%0aa:b?q=1\r\n",
        ),
        (
            path("/weighted"),
            weighted,
            "127.0.0.1/weighted",
            "port 9001",
        ),
        (
            path("/empty"),
            forward(&empty),
            "127.0.0.1/empty",
            "503 Service Unavailable",
        ),
    ];
    for (priority, (conditions, actions, ..)) in (1..).zip(&rules) {
        elb(ecs, "CreateRule", json!({"ListenerArn": stage.listener, "Priority": priority, "Conditions": conditions, "Actions": actions})).await;
    }
    for (_, _, arguments, expected) in rules.iter().rev() {
        until_curl(
            &format!("{arguments} -w |%{{http_code}}"),
            &format!("{expected}{}", if expected.len() < 7 { "|200" } else { "" }),
        )
        .await;
    }
    assert!((9..=11).contains(&share("127.0.0.1/weighted")));
    let redirected = curl("-i --request-target /old/café 127.0.0.1");
    assert!(redirected.contains("/new/old/café\r\n"), "{redirected}");
    assert!(curl("--path-as-is 127.0.0.1/admin/%2e%2e/x").starts_with("400"));
    assert_eq!(
        curl("-X GET -H Transfer-Encoding:chunked -d query 127.0.0.1/echo"),
        "query"
    );
    stage
        .set("LoadBalancer", "access_logs.s3.enabled", "true")
        .await;
    stage.set("TargetGroup", "stickiness.enabled", "true").await;
    until_curl("-i 127.0.0.1", "Set-Cookie: AWSALB=").await;
    assert!(matches!(share("-b none 127.0.0.1/"), 0 | 40));
    let log = stage
        .cluster
        .member("a1")
        .unwrap()
        .data_dir(stage.cluster.directory())
        .join("network/access.log");
    eventually("the request is logged", TASK_LIMIT, || async {
        std::fs::read_to_string(&log)
            .ok()?
            .contains(r#""path":"/?40""#)
            .then_some(())
    })
    .await;
    until_curl(
        "127.0.0.1:6576/metrics",
        "quorate_proxy_requests_total{target_group=\"targetgroup/first/",
    )
    .await;
}

#[tokio::test]
async fn ambiguous_oversized_and_slow_requests_reach_no_target() {
    let stage = Stage::start().await;
    let cases = [
        ("POST /smuggled HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n".to_owned(), "400"),
        ("POST /smuggled HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n".to_owned(), "400"),
        ("POST /smuggled HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n".to_owned(), "400"),
        ("POST /smuggled HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab".to_owned(), "400"),
        ("GET /smuggled HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n".to_owned(), "400"),
        ("GET /smuggled HTTP/1.1\r\n\r\n".to_owned(), "400"),
        ("CONNECT a:22 HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(), "400"),
        (format!("GET /smuggled HTTP/1.1\r\nHost: a\r\nA: {}\r\n\r\n", "a".repeat(140_000)), "431"),
        ("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n1\r\na\r\n0\r\n\r\n".to_owned(), "200"),
    ];
    for (request, status) in cases {
        assert_eq!(
            exchange(&request).split(' ').nth(1),
            Some(status),
            "{request:.100}"
        );
    }
    stage
        .set("LoadBalancer", "idle_timeout.timeout_seconds", "1")
        .await;
    until_curl("127.0.0.1/never", "504 Gateway Timeout").await;
    let mut slow = connect(80);
    slow.write_all(b"GET /smuggled HTTP/1.1\r\n").unwrap();
    eventually(
        "a client that trickles its head is cut off",
        TASK_LIMIT,
        || std::future::ready(slow.write_all(b"a").err()),
    )
    .await;
}

#[tokio::test]
async fn websockets_grpc_large_bodies_tcp_and_udp_pass_through() {
    let stage = Stage::start().await;
    let ecs = &stage.ecs;
    let (mut socket, mut reply) = (connect(80), [0; 500]);
    socket
        .write_all(
            b"GET /socket HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
        )
        .unwrap();
    assert!(socket.read(&mut reply).unwrap() > 0 && reply.starts_with(b"HTTP/1.1 101"));

    let grpc = group(ecs, "grpc", json!({"ProtocolVersion": "GRPC", "HealthCheckPath": "/grpc.Test/Call", "Matcher": {"GrpcCode": "0"}})).await;
    listener(ecs, &stage.balancer, 81, &grpc, json!({})).await;
    let (network, both) = (
        balancer(ecs, "net", json!({"Type": "network"})).await,
        group(ecs, "both", json!({"Protocol": "TCP_UDP"})).await,
    );
    listener(ecs, &network, 82, &both, json!({"Protocol": "TCP_UDP"})).await;
    for group in [&grpc, &both] {
        register(ecs, group, &[9001]).await;
        until_healthy(ecs, group, 1).await;
    }
    let stream = tokio::net::TcpStream::connect("127.0.0.1:81")
        .await
        .unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .unwrap();
    tokio::spawn(connection);
    let call = Request::post("http://a/grpc.Test/Call")
        .header("te", "trailers")
        .body(Empty::<Bytes>::new())
        .unwrap();
    let body = sender
        .send_request(call)
        .await
        .unwrap()
        .into_body()
        .collect()
        .await
        .unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    assert!(String::from_utf8_lossy(&body.to_bytes()).contains("te: trailers"));
    assert!(
        curl("127.0.0.1:81").contains("HTTP/2.0 GET")
            && curl("--http2-prior-knowledge 127.0.0.1").contains("HTTP/1.1 GET /\n")
    );

    assert!(
        !curl("127.0.0.1:82").contains("x-forwarded") && curl("127.0.0.1:82").contains("port 9001")
    );
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    udp.set_read_timeout(Some(TASK_LIMIT))
        .and_then(|()| udp.connect("127.0.0.1:82"))
        .and_then(|()| udp.send(b"ping"))
        .unwrap();
    assert_eq!(udp.recv(&mut reply).unwrap(), 4);

    let stream = "head -c 200000000 /dev/zero | curl -s --noproxy '*' -T - 127.0.0.1/echo | wc -c; grep VmHWM /proc/$(pgrep -f \"dataplan[e] $0/\")/status";
    let printed = quorate_tests::tools::run(
        "sh",
        &["-c", stream, stage.cluster.directory().to_str().unwrap()],
    );
    let numbers: Vec<u64> = printed
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect();
    assert!(
        numbers[0] == 200_000_000 && numbers[1] < 100_000,
        "bytes, and KiB at most: {printed}"
    );
    // This connection must have survived all the configuration changes above.
    socket
        .write_all(b"ping")
        .and_then(|()| socket.read_exact(&mut reply[..4]))
        .unwrap();
    assert_eq!(&reply[..4], b"ping");
}

#[tokio::test]
async fn a_taken_port_and_an_unhealthy_target_are_shown_with_the_reason() {
    let stage = Stage::start().await;
    let (ecs, operator, taken) = (
        &stage.ecs,
        Operator::of(&stage.cluster),
        tokio::net::TcpSocket::new_v4().unwrap(),
    );
    // nginx and HAProxy also listen with SO_REUSEPORT.
    taken.set_reuseport(true).unwrap();
    taken.bind(([0; 4], 81).into()).unwrap();
    let taken = taken.listen(1).unwrap();
    let shows = async |name, expected: &str| {
        eventually(expected, TASK_LIMIT, || async {
            Some(operator.ok(&["lb", "describe", name])).filter(|text| text.contains(expected))
        })
        .await
    };
    register(ecs, &stage.group, &[9003]).await;
    listener(ecs, &stage.balancer, 81, &stage.group, json!({})).await;
    let shown = shows("web", "cannot listen on port 81").await;
    assert!(
        shown.contains("active_impaired") && shown.contains("mi-"),
        "{shown}"
    );
    drop(taken);
    until_curl("127.0.0.1:81", "port 900").await;
    shows("web", "Connection refused").await;
    let container = json!({"name": "app", "image": "none", "memory": 8, "portMappings": [{"containerPort": 80, "hostPort": 80}]});
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "web", "containerDefinitions": [container]}),
    )
    .await;
    assert_eq!(
        ecs.call("RunTask", json!({"taskDefinition": "web"})).await["failures"][0]["reason"],
        "RESOURCE:PORTS"
    );
    let name = elb(ecs, "DescribeLoadBalancers", json!({"Names": ["web"]})).await["LoadBalancers"]
        [0]["DNSName"]
        .take();
    let dig = |name: &str| {
        quorate_tests::tools::run("dig", &["+short", "+tcp", "-p", "6574", "@127.0.0.1", name])
    };
    assert_eq!(
        [
            dig(name.as_str().unwrap()).trim(),
            dig("example.com").trim()
        ],
        ["127.0.0.1", ""]
    );
}
