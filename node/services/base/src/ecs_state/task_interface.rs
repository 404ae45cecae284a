//! The network interface of a task, as ECS and EC2 both show it.

use std::net::Ipv4Addr;

use quorate_core::network::TaskNetwork;
use quorate_core::state::{Task, TaskStatus};
use serde::Serialize;

/// An item of a task's `attachments`.
#[derive(Serialize)]
pub struct Attachment {
    id: String,
    r#type: &'static str,
    status: &'static str,
    details: [Detail; 4],
}

#[derive(Serialize)]
struct Detail {
    name: &'static str,
    value: String,
}

/// An item of a container's `networkInterfaces`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerInterface {
    attachment_id: String,
    private_ipv4_address: Ipv4Addr,
}

pub struct TaskInterface<'a> {
    task: &'a Task,
    pub network: &'a TaskNetwork,
    pub address: Ipv4Addr,
}

impl<'a> TaskInterface<'a> {
    /// `None` if the task has no address.
    pub fn of(task: &'a Task) -> Option<Self> {
        Some(Self {
            task,
            network: task.network.as_deref()?,
            address: task.address()?,
        })
    }

    pub fn id(&self) -> String {
        format!("eni-{}", &self.task.id.to_string()[15..])
    }

    pub fn attachment_id(&self) -> String {
        uuid::Uuid::from_u128(self.task.id.as_u128()).to_string()
    }

    /// The MAC address. The agent assigns the same address to the real interface.
    pub fn mac(&self) -> String {
        self.address
            .octets()
            .iter()
            .fold("02:51".to_owned(), |mac, byte| format!("{mac}:{byte:02x}"))
    }

    /// The item of the task's `attachments`.
    pub fn attachment(&self) -> Attachment {
        let details = [
            ("subnetId", self.network.subnet.clone()),
            ("networkInterfaceId", self.id()),
            ("macAddress", self.mac()),
            ("privateIPv4Address", self.address.to_string()),
        ];
        let status = match self.task.last {
            TaskStatus::Stopped => "DELETED",
            status if status < TaskStatus::Running => "ATTACHING",
            _ => "ATTACHED",
        };
        Attachment {
            id: self.attachment_id(),
            r#type: "ElasticNetworkInterface",
            status,
            details: details.map(|(name, value)| Detail { name, value }),
        }
    }

    /// The item of each container's `networkInterfaces`.
    pub fn of_container(&self) -> ContainerInterface {
        ContainerInterface {
            attachment_id: self.attachment_id(),
            private_ipv4_address: self.address,
        }
    }
}
