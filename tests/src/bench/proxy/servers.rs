//! The servers of the benchmark, each with one worker: the backend, the two peers, and Quorate's data plane.

use std::fs;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_dataplane::{JournalWriter, LOCAL_KEY, Table};
use quorate_pki::{Authorities, PrivateKey, Subject, to_pem};
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Certificate, Ingress, Local, TableEntry, TableUpdate, Target, Targets};
use serde_json::json;

const START_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Server {
    pub(super) name: &'static str,
    /// The HTTP port, the HTTPS port, and a port on which Quorate has 1,000 rules instead of one rule.
    pub(super) ports: [u16; 3],
    child: Child,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Server {
    fn start(name: &'static str, ports: [u16; 3], command: &mut Command) -> Result<Self> {
        let server = Self {
            name,
            ports,
            child: command
                .stdout(Stdio::null())
                .spawn()
                .with_context(|| format!("start {name}"))?,
        };
        let deadline = Instant::now() + START_LIMIT;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, ports[0])).is_err() {
            ensure!(Instant::now() < deadline, "{name} does not listen");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(server)
    }

    /// User and system time so far.
    pub(super) fn cpu(&self) -> Result<Duration> {
        let text = fs::read_to_string(format!("/proc/{}/schedstat", self.child.id()))?;
        Ok(Duration::from_nanos(
            text.split(' ').next().unwrap_or_default().parse()?,
        ))
    }

    pub(super) fn resident_mib(&self) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let kib = text.lines().find_map(|line| {
            line.strip_prefix("VmRSS:")?
                .trim()
                .strip_suffix(" kB")?
                .parse::<f64>()
                .ok()
        });
        Ok(kib.context("VmRSS")? / 1024.0)
    }
}

fn free_ports() -> Result<[u16; 3]> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let all = [bind()?, bind()?, bind()?];
    Ok(all
        .each_ref()
        .map(|one| one.local_addr().map_or(0, |address| address.port())))
}

/// A directory with a P-256 certificate, which all proxies serve.
pub(super) struct Setup {
    directory: PathBuf,
    chain_pem: String,
    key_pem: String,
}

impl Setup {
    pub(super) fn new(directory: &Path) -> Result<Self> {
        let key = PrivateKey::from_seed(&PrivateKey::random_seed());
        let chain = Authorities::new(&PrivateKey::random_seed(), &[], 0).issue(
            &key.public(),
            Subject::Balancer(&["localhost".to_owned()]),
            Duration::ZERO,
        );
        let setup = Self {
            directory: directory.to_owned(),
            chain_pem: to_pem(&chain[0]),
            key_pem: key.pem(),
        };
        fs::write(
            directory.join("tls.pem"),
            format!("{}{}", setup.chain_pem, setup.key_pem),
        )?;
        Ok(setup)
    }

    fn start_nginx(&self, name: &'static str, ports: [u16; 3], http: &str) -> Result<Server> {
        let (directory, file) = (
            self.directory.display(),
            self.directory.join(format!("{name}.conf")),
        );
        fs::write(&file, format!(
            "daemon off; master_process off; pid {directory}/{name}.pid; error_log stderr; events {{ worker_connections 4096; }}
             http {{ access_log off; keepalive_requests 100000000; {http} }}"
        ))?;
        Server::start(name, ports, Command::new("nginx").arg("-c").arg(file))
    }

    pub(super) fn backend(&self) -> Result<Server> {
        let ports = free_ports()?;
        self.start_nginx(
            "backend",
            ports,
            &format!(
                "server {{ listen 127.0.0.1:{}; return 200 hello; }}",
                ports[0]
            ),
        )
    }

    pub(super) fn nginx(&self, backend: u16) -> Result<Server> {
        let (ports @ [plain, tls, _], directory) = (free_ports()?, self.directory.display());
        self.start_nginx("nginx", ports, &format!(
            "upstream backend {{ server 127.0.0.1:{backend}; keepalive 128; keepalive_requests 100000000; }}
             server {{ listen 127.0.0.1:{plain}; listen 127.0.0.1:{tls} ssl; ssl_protocols TLSv1.3;
               ssl_certificate {directory}/tls.pem; ssl_certificate_key {directory}/tls.pem;
               location / {{ proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection \"\"; proxy_set_header Host $http_host;
                 proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Port $server_port; }} }}"
        ))
    }

    pub(super) fn haproxy(&self, backend: u16) -> Result<Server> {
        let (ports @ [plain, tls, _], directory, file) = (
            free_ports()?,
            self.directory.display(),
            self.directory.join("haproxy.cfg"),
        );
        fs::write(&file, format!(
            "global\n nbthread 1\n maxconn 4096\nlisten proxy\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n http-reuse always
             option forwardfor\n bind 127.0.0.1:{plain}\n bind 127.0.0.1:{tls} ssl crt {directory}/tls.pem\n server backend 127.0.0.1:{backend}\n"
        ))?;
        Server::start(
            "HAProxy",
            ports,
            Command::new("haproxy").arg("-f").arg(file),
        )
    }

    /// The data plane alone, on a table like the one that an agent writes.
    pub(super) fn quorate(&self, binary: &Path, backend: u16) -> Result<Server> {
        let (ports, actions) = (
            free_ports()?,
            json!([{"Type": "forward", "ForwardConfig": {"TargetGroups": [{"TargetGroupArn": "arn/g", "Weight": 1}], "TargetGroupStickinessConfig": {"Enabled": false}}}]),
        );
        let target = Target {
            group: "arn/g".to_owned(),
            address: Ipv4Addr::LOCALHOST.into(),
            port: backend.into(),
            is_healthy: true,
            ..Target::default()
        };
        let group = json!({"TargetGroupArn": "arn/g", "Protocol": "HTTP", "HealthCheckProtocol": "TCP", "HealthCheckIntervalSeconds": 30, "HealthCheckTimeoutSeconds": 5,
            "TargetGroupName": "g", "Port": backend, "TargetType": "ip", "IpAddressType": "ipv4", "HealthCheckEnabled": true, "HealthCheckPort": "traffic-port",
            "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 2, "Attributes": {}});
        let balancer = json!({"LoadBalancerArn": "arn/b", "Attributes": {"idle_timeout.timeout_seconds": "600", "client_keep_alive.seconds": "3600"},
            "LoadBalancerName": "b", "DNSName": "b.test", "Type": "application", "Scheme": "internet-facing", "IpAddressType": "ipv4",
            "CanonicalHostedZoneId": "", "CreatedTime": 0, "AvailabilityZones": [], "SecurityGroups": []});
        let fixed = [
            (
                LOCAL_KEY,
                Value::Local(Local {
                    instance_id: "i".to_owned(),
                    ingress_address: Ipv4Addr::LOCALHOST.into(),
                    ..Local::default()
                }),
            ),
            (
                "ingress/i",
                Value::Ingress(Ingress {
                    instance_id: "i".to_owned(),
                    ..Ingress::default()
                }),
            ),
            ("b", Value::BalancerJson(balancer.to_string())),
            ("g", Value::TargetGroupJson(group.to_string())),
            (
                "t",
                Value::Targets(Targets {
                    owner: "t".to_owned(),
                    targets: vec![target],
                }),
            ),
            (
                "c",
                Value::Certificate(Certificate {
                    chain_pem: self.chain_pem.clone(),
                    key_pem: self.key_pem.clone(),
                    ..Certificate::default()
                }),
            ),
        ];
        let mut entries: Vec<(String, Value)> = fixed
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value))
            .collect();
        for (port, certificates, rules) in [
            (ports[0], json!([]), 1),
            (ports[1], json!([{"CertificateArn": "arn/c"}]), 1),
            (ports[2], json!([]), 1000),
        ] {
            let protocol = if port == ports[1] { "HTTPS" } else { "HTTP" };
            let listener = json!({"ListenerArn": format!("arn/{port}"), "LoadBalancerArn": "arn/b", "Port": port, "Protocol": protocol, "Certificates": certificates,
                "DefaultActions": [], "CreatedAt": 0, "Attributes": {}});
            entries.push((port.to_string(), Value::ListenerJson(listener.to_string())));
            // Half of the rules match by host and half by path. Requests match the last rule.
            entries.extend((1000 - rules..1000).map(|number| {
                let condition = match number % 2 {
                    0 => json!({"Field": "host-header", "Values": [format!("*.site{number}.test")], "HostHeaderConfig": {"Values": [format!("*.site{number}.test")]}}),
                    _ => json!({"Field": "path-pattern", "Values": [format!("/app{number}/*")], "PathPatternConfig": {"Values": [format!("/app{number}/*")]}}),
                };
                (format!("{port}/{number}"), Value::ListenerRuleJson(json!({"RuleArn": "", "IsDefault": false, "Priority": number.to_string(), "Conditions": [condition], "Actions": actions}).to_string()))
            }));
        }
        let mut table = Table::default();
        let entries = entries
            .into_iter()
            .map(|(key, value)| TableEntry {
                key,
                value: Some(value),
            })
            .collect();
        let changes = table.apply(TableUpdate {
            entries,
            ..TableUpdate::default()
        });
        JournalWriter::open(&self.directory)
            .0
            .write(&changes, &table)?;
        Server::start(
            "Quorate",
            ports,
            Command::new(binary)
                .arg("dataplane")
                .arg(&self.directory)
                .arg("1")
                .stderr(Stdio::null()),
        )
    }
}

#[test]
#[ignore = "needs the quorate binary; tests/run runs it"]
fn the_data_plane_forwards_by_the_table_of_the_benchmark() -> Result<()> {
    use std::io::{BufRead as _, BufReader, Write as _};

    let (folder, backend) = (
        tempfile::tempdir()?,
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?,
    );
    let server = Setup::new(folder.path())?.quorate(
        &crate::harness::quorate_binary(),
        backend.local_addr()?.port(),
    )?;
    std::thread::spawn(move || {
        for mut stream in backend.incoming().flatten() {
            if BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .any(|line| line.is_empty())
            {
                let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nhello");
            }
        }
    });
    let url = format!("http://127.0.0.1:{}/app999/", server.ports[0]);
    assert_eq!(
        crate::tools::run("curl", &["-sSf", "--retry", "3", &url]),
        "hello"
    );
    Ok(())
}
