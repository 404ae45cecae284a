//! Nodes, machines, networks, alerts and the registry.

use ipnet::Ipv4Net;

use crate::Empty;
use crate::admin::{
    Alerts, Attention, BackupKey, Changes, CollectedLayers, EndpointList, History, ImageList,
    ImageStore, ImageSummary, LoadBalancing, ManagedScaling, Network, NetworkCheck,
    NetworkResource, NetworkSettings, NodeInvitation, NodeList, OneRoll, RepositoryList,
    RepositorySummary, Settings, UpgradePlan,
};

requests! {
    struct ListNodes => NodeList {} optional {
        /// Spares the nodes the work of hashing their state.
        without_digest: bool,
    }

    struct NodeRequest {} optional {
        node_id: u64,
        /// InviteNode only: the node that the new node replaces.
        replaces: Option<u64>,
        force: bool,
    }

    #[serde(deny_unknown_fields)]
    struct TakeOver => Empty {} optional {
        force: bool,
    }

    #[serde(deny_unknown_fields)]
    struct GiveUpContainerInstance => Empty {
        container_instance: String,
    } optional {
        cluster: Option<String>,
    }

    struct StartInstanceRoll => OneRoll {
        hook: String,
    } optional {
        cluster: Option<String>,
        at_once: Option<usize>,
        timeout_seconds: Option<u64>,
        container_instances: Vec<String>,
        move_volumes: bool,
    }

    struct RollRequest {} optional {
        cluster: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct AddAlertRecipient => Empty {
        endpoint: String,
    } optional {
        is_heartbeat: bool,
    }

    #[serde(deny_unknown_fields)]
    struct RemoveAlertRecipient => Empty {
        /// The recipient's endpoint or id.
        endpoint: String,
    }

    /// The input of ConfigureNotifications. An absent member is unchanged, and an empty member is reset. Setting a new server
    /// discards the old login.
    #[serde(deny_unknown_fields)]
    struct ConfigureNotifications => Empty {} optional {
        smtp: Option<String>,
        smtp_user: Option<String>,
        smtp_password: Option<String>,
        from: Option<String>,
        public_url: Option<String>,
        allowed_addresses: Option<Vec<String>>,
    }

    #[serde(deny_unknown_fields)]
    struct CreateNetworkResource => NetworkResource {
        id: String,
    } optional {
        vpc_id: Option<String>,
        cidr_block: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ConfigureNetwork => NetworkSettings {} optional {
        encrypted: Option<bool>,
        public_addresses: Option<Vec<String>>,
        outside_proxies: Option<Vec<Ipv4Net>>,
        drill_destinations: Option<Vec<Ipv4Net>>,
    }

    struct ListEndpoints => EndpointList {} optional {
        cluster: Option<String>,
        service: Option<String>,
    }

    /// The load balancing settings. In a request, an absent member is unchanged and an empty member is reset.
    #[serde(deny_unknown_fields)]
    struct ConfigureLoadBalancing => LoadBalancing {} optional {
        domain: Option<String>,
        /// The URL of the ACME directory that issues requested certificates.
        acme_directory: Option<String>,
        /// The PEM root certificates that verify the ACME directory's TLS certificate, instead of the machine's roots.
        acme_roots: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct ConfigureRegistry => ImageStore {} optional {
        /// The registry's host name. An empty string removes the setting.
        host: Option<String>,
        add_aliases: Vec<String>,
        remove_aliases: Vec<String>,
    }

    struct ListImageSummaries => ImageList {
        repository_name: String,
    } optional {
        max_results: Option<u64>,
        next_token: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct DescribeHistory => History {} optional {
        at: Option<String>,
    }

    struct DescribeChanges => Changes {} optional {
        cluster: Option<String>,
        from: String,
        to: Option<String>,
        without_tasks: bool,
    }

    struct ListRepositorySummaries => RepositoryList {} optional {
        next_token: Option<String>,
    }
}

operations! {
    InviteNode(NodeRequest) => NodeInvitation;
    PromoteNode(NodeRequest) => Empty;
    RemoveNode(NodeRequest) => Empty;
    TransferLeader(NodeRequest) => Empty;
    ResumeInstanceRoll(RollRequest) => OneRoll;
    StopInstanceRoll(RollRequest) => OneRoll;
    DescribeInstanceRoll(RollRequest) => OneRoll;
    DescribeAttention => Attention;
    DescribeUpgrade => UpgradePlan;
    DescribeSettings => Settings;
    SaveBackup => BackupKey;
    DescribeAlerts => Alerts;
    TestAlerts => Alerts;
    StartNetworkCheck => NetworkCheck;
    DescribeNetwork => Network;
    DescribeLoadBalancing => LoadBalancing;
    DescribeManagedScaling => ManagedScaling;
    DescribeImageStore => ImageStore;
    CollectLayers => CollectedLayers;
}

paged!(
    ListImageSummaries,
    next_token,
    next_token,
    images,
    ImageSummary
);
paged!(
    ListRepositorySummaries,
    next_token,
    next_token,
    repositories,
    RepositorySummary
);
