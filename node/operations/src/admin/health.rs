//! What needs attention, summaries, usage and changes.

use serde_json::Value;

responses! {
    /// The response of DescribeAttention.
    pub struct Attention {
        pub items: Vec<AttentionItem>,
        pub total: usize,
        /// Notes about backups and restores that are not problems. `total` does not count them.
        pub hints: Vec<String>,
        /// The clusters whose standalone tasks wait for capacity, unless `items` lists them.
        pub queues: Vec<AttentionItem>,
    }

    pub struct AttentionItem {
        /// `critical`, `error` or `warning`. Empty from a node of an earlier release.
        pub severity: String,
        pub kind: String,
        pub cluster: Option<String>,
        pub name: String,
        pub status: String,
        pub detail: String,
    }

    pub struct Health {
        pub status: String,
        pub detail: String,
        pub needs_attention: bool,
    }

    /// The response of ListServiceSummaries.
    pub struct ServiceSummaryList {
        pub services: Vec<ServiceSummary>,
    }

    pub struct ServiceSummary {
        pub service_name: String,
        pub status: String,
        pub desired_count: u64,
        pub running_count: u64,
        pub pending_count: u64,
        pub healthy_count: Option<u64>,
        pub task_definition: Option<String>,
        pub rollout_state: Option<String>,
        pub rollout_state_reason: Option<String>,
        pub failed_tasks: Option<u64>,
        pub deployed_at: Option<f64>,
        pub is_paused: bool,
        pub blocked: Vec<String>,
        pub health: Health,
    }

    /// The response of ListInstanceSummaries.
    pub struct InstanceSummaryList {
        pub instances: Vec<InstanceSummary>,
    }

    pub struct InstanceSummary {
        pub instance_id: String,
        pub hostname: String,
        pub zone: Option<String>,
        pub status: String,
        pub agent_connected: bool,
        pub site: Option<String>,
        /// In seconds since the epoch. `None` while the agent is connected.
        pub disconnected_at: Option<f64>,
        /// The task definitions of the daemon tasks that it ran when it last reported, as `FAMILY:REVISION`.
        pub daemons: Vec<String>,
        pub runtime_error: Option<String>,
        pub task_count: u64,
        pub health: Health,
        pub cpu: u64,
        pub cpu_reserved: u64,
        pub memory: u64,
        pub memory_reserved: u64,
    }

    /// The response of DescribeUsage.
    pub struct Usage {
        pub instances: Vec<InstanceCapacity>,
        pub tasks: Vec<TaskUsage>,
    }

    pub struct InstanceCapacity {
        pub instance_id: String,
        pub hostname: String,
        pub registered_cpu: u64,
        pub registered_memory: u64,
    }

    pub struct TaskUsage {
        pub task_id: String,
        pub instance_id: String,
        pub service_name: String,
        pub cpu_units: f64,
        pub memory_bytes: u64,
        pub cpu_utilization: f64,
        pub memory_utilization: f64,
        pub received_bytes_per_second: f64,
        pub sent_bytes_per_second: f64,
    }

    /// The response of DescribeChanges.
    pub struct Changes {
        pub changes: Vec<Change>,
        pub left_out_count: usize,
    }

    /// How one object changed. Its causes are listed newest first.
    pub struct Change {
        pub resource_arn: String,
        pub change: String,
        pub members: Vec<ChangedMember>,
        pub causes: Vec<ChangeCause>,
    }

    pub struct ChangedMember {
        pub member: String,
        pub from: Value,
        pub to: Value,
    }

    /// The command that caused a change. A node of the first release sends no `name`.
    pub struct ChangeCause {
        pub name: String,
        pub command: String,
        pub principal: Option<String>,
        pub request_id: Option<String>,
        pub index: u64,
        pub at: f64,
    }
}

impl Attention {
    /// The items for people to read. Many items of one kind, cluster and status become one row, which has the detail of the first.
    #[must_use]
    pub fn grouped(&self) -> Vec<AttentionItem> {
        const NAMES_SHOWN: usize = 20;
        let key = |it: &AttentionItem| {
            (
                it.severity.clone(),
                it.kind.clone(),
                it.cluster.clone(),
                it.status.clone(),
            )
        };
        let mut rows = Vec::new();
        for group in self.items.chunk_by(|one, other| key(one) == key(other)) {
            let first = &group[0];
            // The causes of failures differ, so more of them keep their own rows.
            if group.len() <= if first.severity == "warning" { 3 } else { 9 } {
                rows.extend_from_slice(group);
                continue;
            }
            let names = Vec::from_iter(group.iter().take(NAMES_SHOWN).map(|it| it.name.as_str()))
                .join(", ");
            let more = if group.len() > NAMES_SHOWN {
                " and more"
            } else {
                ""
            };
            rows.push(AttentionItem {
                name: format!("({} items)", group.len()),
                detail: format!("{names}{more}. About {}: {}", first.name, first.detail),
                ..first.clone()
            });
        }
        rows
    }
}
