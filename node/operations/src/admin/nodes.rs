//! Nodes, upgrades, and what the called node knows of itself.

responses! {
    /// The response of ListNodes.
    pub struct NodeList {
        pub nodes: Vec<Node>,
    }

    /// A node of the control plane. The node reports the optional fields itself, so they are absent if it is unreachable.
    pub struct Node {
        pub node_id: u64,
        pub peer_address: String,
        pub api_address: String,
        /// Whether the node is a voter, and not a learner.
        pub votes: bool,
        pub reachable: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub role: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub term: Option<u64>,
        /// The end of its log.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_index: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub applied_index: Option<u64>,
        /// Log entries by which its state is behind the leader's.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lag: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub disk_bytes: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub started_at: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub digest: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub version: Option<String>,
        /// The problems that make the node unfit to lead.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub ailments: Option<Vec<String>>,
        /// The revision of the security settings on its disk.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub security_revision: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub requires_node_tls: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub plain_http_callers: Option<Vec<PlainHttpCaller>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub backup: Option<NodeBackup>,
    }

    pub struct NodeBackup {
        pub directory: String,
        pub checked_at: Option<f64>,
        pub error: String,
    }

    pub struct PlainHttpCaller {
        pub principal: String,
        pub source: String,
        pub last_call_at: f64,
    }

    /// The response of InviteNode.
    pub struct NodeInvitation {
        pub node_id: u64,
        pub token: String,
        pub expires_at: f64,
        /// The new node needs this and `account` as settings, to print the same ARNs.
        pub region: String,
        pub account: String,
    }

    /// The response of DescribeUpgrade.
    pub struct UpgradePlan {
        /// The state version that nodes may write now.
        pub state_version: u32,
        /// The state version that would apply if all nodes ran the newest release among them.
        pub possible_state_version: u32,
        /// The nodes that do not support `possible_state_version`.
        pub held_back_by: Vec<u64>,
        /// Whether some nodes run a newer release than others.
        pub is_under_way: bool,
        /// The nodes that are still to be restarted, in order.
        pub restart: Vec<u64>,
        pub nodes: Vec<NodeVersion>,
        pub agents: Vec<AgentVersion>,
    }

    pub struct NodeVersion {
        pub node_id: u64,
        pub version: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub knows_state_version: Option<u32>,
        pub is_leader: bool,
        pub reachable: bool,
    }

    /// The agents of one version, in all clusters.
    pub struct AgentVersion {
        pub version: String,
        pub count: usize,
        pub connected_count: usize,
        pub with_update_hook_count: usize,
    }

    /// The response of SaveBackup.
    pub struct BackupKey {
        /// The key of one backup file, with the form of it that the cluster's key file opens.
        pub file_key: serde_json::Value,
    }

    /// The response of DescribeSettings.
    pub struct Settings {
        pub healthy_after_ms: u64,
    }

    /// The response of DescribeHistory.
    pub struct History {
        pub first_index: Option<u64>,
        pub begins_at: Option<f64>,
        pub time: Option<f64>,
    }
}

impl NodeList {
    /// The node that leads, if one does.
    pub fn leader(&self) -> Option<&Node> {
        self.nodes.iter().find(|node| node.has_role("LEADER"))
    }
}

impl Node {
    pub fn has_role(&self, role: &str) -> bool {
        self.role.as_deref() == Some(role)
    }
}
