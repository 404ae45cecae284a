//! What the rules allow: dependencies, imports, libraries and the length of a file.

/// A longer file usually has two jobs.
pub(super) const LINES_MAX: usize = 600;

/// Which crates of ours each crate may depend on.
pub(super) const CRATES: &[(&str, &[&str])] = &[
    ("quorate-proto", &[]),
    ("quorate-bugs", &[]),
    ("quorate-resources", &[]),
    ("quorate-core", &["quorate-bugs", "quorate-resources"]),
    ("quorate-client", &[]),
    ("quorate-pki", &[]),
    ("quorate-outbound", &[]),
    ("quorate-operations", &["quorate-resources"]),
    (
        "quorate-presentation",
        &["quorate-resources", "quorate-operations"],
    ),
    (
        "quorate-compose",
        &[
            "quorate-presentation",
            "quorate-resources",
            "quorate-operations",
        ],
    ),
    (
        "quorate-console",
        &[
            "quorate-presentation",
            "quorate-resources",
            "quorate-operations",
        ],
    ),
    (
        "quorate-agent",
        &[
            "quorate-files",
            "quorate-bugs",
            "quorate-resources",
            "quorate-client",
            "quorate-dataplane",
            "quorate-logstore",
            "quorate-outbound",
            "quorate-pki",
            "quorate-proto",
            "quorate-volumes",
        ],
    ),
    (
        "quorate-dataplane",
        &[
            "quorate-files",
            "quorate-pki",
            "quorate-proto",
            "quorate-resources",
        ],
    ),
    ("quorate-logstore", &["quorate-proto"]),
    ("quorate-volumes", &["quorate-proto"]),
    (
        "quorate-blobstore",
        &[
            "quorate-bugs",
            "quorate-core",
            "quorate-outbound",
            "quorate-pki",
            "quorate-proto",
            "quorate-raft",
            "quorate-resources",
        ],
    ),
    ("quorate-aws", &["quorate-resources"]),
    ("quorate-files", &[]),
    (
        "quorate-services",
        &[
            "quorate-aws",
            "quorate-bugs",
            "quorate-core",
            "quorate-files",
            "quorate-logstore",
            "quorate-pki",
            "quorate-proto",
            "quorate-resources",
            "quorate-operations",
            "quorate-services",
        ],
    ),
    (
        "quorate-services-tests",
        &[
            "quorate-services",
            "quorate-aws",
            "quorate-bugs",
            "quorate-controllers",
            "quorate-volumes",
            "quorate-core",
            "quorate-logstore",
            "quorate-pki",
            "quorate-proto",
            "quorate-resources",
            "quorate-operations",
        ],
    ),
    (
        "quorate-controllers",
        &[
            "quorate-services",
            "quorate-aws",
            "quorate-bugs",
            "quorate-core",
            "quorate-pki",
            "quorate-proto",
            "quorate-resources",
        ],
    ),
    (
        "quorate-raft",
        &["quorate-bugs", "quorate-core", "quorate-proto"],
    ),
    (
        "quorate-server",
        &[
            "quorate-files",
            "quorate-services",
            "quorate-aws",
            "quorate-blobstore",
            "quorate-bugs",
            "quorate-console",
            "quorate-controllers",
            "quorate-core",
            "quorate-logstore",
            "quorate-outbound",
            "quorate-pki",
            "quorate-proto",
            "quorate-raft",
            "quorate-resources",
            "quorate-operations",
            "quorate-volumes",
        ],
    ),
    (
        "quorate",
        &[
            "quorate-files",
            "quorate-services",
            "quorate-blobstore",
            "quorate-compose",
            "quorate-pki",
            "quorate-presentation",
            "quorate-proto",
            "quorate-raft",
            "quorate-resources",
            "quorate-operations",
            "quorate-server",
            "quorate-agent",
            "quorate-client",
            "quorate-dataplane",
        ],
    ),
    ("quorate-judge", &["quorate-core"]),
    (
        "quorate-chaos",
        &[
            "quorate-client",
            "quorate-core",
            "quorate-judge",
            "quorate-resources",
        ],
    ),
    (
        "quorate-tests",
        &[
            "quorate-proto",
            "quorate-services",
            "quorate-aws",
            "quorate-core",
            "quorate-server",
            "quorate-agent",
            "quorate-client",
            "quorate-chaos",
            "quorate-dataplane",
            "quorate-pki",
            "quorate-volumes",
        ],
    ),
    ("quorate-placement", &["quorate-core"]),
    ("quorate-fuzzing", &["quorate-aws", "quorate-pki"]),
    ("quorate-rust-sdk", &[]),
    (
        "quorate-simulation",
        &[
            "quorate-services",
            "quorate-blobstore",
            "quorate-controllers",
            "quorate-resources",
            "quorate-bugs",
            "quorate-proto",
            "quorate-core",
            "quorate-dataplane",
            "quorate-judge",
            "quorate-raft",
            "quorate-server",
            "quorate-agent",
        ],
    ),
];

/// Which modules of the server each module may import. Any module may import one that is not listed, and that one imports none of these.
pub(super) const MODULES: &[(&str, &[&str])] = &[
    (
        "bootstrap",
        &[
            "http",
            "gateway",
            "config",
            "backups",
            "controllers",
            "executor",
            "planner",
            "dispatch",
            "registry",
        ],
    ),
    ("error", &["config", "bootstrap"]),
    ("backups", &["config"]),
    ("config", &[]),
    ("http", &["gateway", "config", "registry"]),
    ("gateway", &["executor", "planner", "registry"]),
    ("registry", &["executor", "backups"]),
    ("executor", &["planner"]),
    ("controllers", &["config", "executor", "registry"]),
    ("planner", &[]),
    ("dispatch", &[]),
];

/// Libraries that only some places may use, so that replacing one is a local change.
pub(super) const LIBRARIES: &[(&str, &[&str])] = &[
    ("openraft", &["node/raft/"]),
    ("sled", &["node/raft/src/storage/"]),
    (
        "rtnetlink",
        &[
            "node/agent/src/network/conntrack.rs",
            "node/agent/src/network/netlink.rs",
            "node/dataplane/src/floating.rs",
        ],
    ),
    (
        "nl_wireguard",
        &["node/agent/src/network/wireguard/device.rs"],
    ),
    ("hickory_proto", &["node/dataplane/src/dns/"]),
    (
        "object_store",
        &[
            "node/blobstore/src/bucket.rs",
            "node/blobstore/src/transport",
            "node/agent/src/s3.rs",
            "node/agent/src/tasks/metadata/api_proxy.rs",
        ],
    ),
    (
        "jsonwebtoken",
        &[
            "node/services/identity/src/sts/token.rs",
            "node/services/identity/src/task_access.rs",
        ],
    ),
    ("lettre", &["node/server/src/controllers/mail.rs"]),
    (
        "zstd",
        &["node/logstore/", "node/volumes/src/encryption.rs"],
    ),
    ("ciborium", &["node/aws/src/codec/"]),
    (
        "tokio_tungstenite",
        &[
            "node/server/src/http/data_channel/",
            "node/client/src/session.rs",
        ],
    ),
    (
        "hyper",
        &[
            "node/server/src/http/",
            "node/client/",
            "node/outbound/",
            "node/blobstore/src/transport",
            "node/agent/src/tasks/metadata/",
            "node/agent/src/network/route_checks.rs",
            "node/agent/src/images/registry_proxy.rs",
            "node/dataplane/src/proxy/",
            "node/quorate/src/sample_app",
            "tests/tests/it/balancer/",
        ],
    ),
    (
        "bollard",
        &[
            "node/agent/src/runtime/docker",
            "tests/src/bench/containers/",
        ],
    ),
];

/// The workspace denies unsafe code; this file lifts it for itself and says why.
pub(super) const UNSAFE_FILE: &str = "tests/simulation/src/entropy.rs";

/// What the simulation replaces, and the only files of a node that use the real thing. Tests may, wherever they are.
pub(super) const SIMULATED: &[(&str, &[&str])] = &[
    (
        "std::fs",
        &[
            "raft/src/files.rs",
            // sled keeps files of its own, and is not simulated.
            "raft/src/storage/engine/sled_log.rs",
            // A destination of volume backups, which the simulation does not configure.
            "server/src/backups/destination/directory.rs",
            // The process, not the node: its data directory before anything starts, and what the system says of it.
            "server/src/bootstrap/listeners.rs",
            "server/src/backups/disaster/directory.rs",
            "services/base/src/keychain/file.rs",
            "server/src/telemetry.rs",
            "server/src/security/audit.rs",
            // The simulation does not run the store of logs and metrics.
            "server/src/monitoring/metric_file.rs",
        ],
    ),
    (
        "quorate_files",
        &[
            "server/src/monitoring/metric_file.rs",
            "server/src/backups/destination/directory.rs",
            "services/base/src/keychain/file.rs",
        ],
    ),
    ("tokio::fs", &[]),
    ("SystemTime", &["raft/src/clock.rs"]),
    // The simulation answers the calls of controllers itself.
    (
        "task::spawn_blocking",
        &[
            "raft/src/threads.rs",
            "server/src/controllers/acme.rs",
            "server/src/backups/destination/mod.rs",
            "server/src/monitoring/metric_file.rs",
            // The process looks up its machine's address, outside the node that the simulation runs.
            "server/src/bootstrap/own_address.rs",
        ],
    ),
    (
        "std::thread",
        &[
            "raft/src/threads.rs",
            "raft/src/storage/log_store/open.rs",
            "raft/src/storage/engine/sled_log.rs",
        ],
    ),
];
