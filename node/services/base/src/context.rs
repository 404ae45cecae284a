//! The inputs and outputs of handlers: the request's [`Context`], and a write's [`Intent`] and [`Outcome`].

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::model::Model;
use quorate_aws::paging::Paging;
use quorate_aws::sigv4::CallContext;
use quorate_core::history::History;
use quorate_core::ids::{ClusterName, NodeId, RequestId};
use quorate_core::run_request::RunTaskRequest;
use quorate_core::state::{Cluster, Task};
use quorate_core::{ArnScope, Command, Millis, Policy, Reply, State};
use serde::Serialize;

use crate::access::RightsCache;
use crate::keychain::Keychain;

/// The initial capacity of a response buffer. Most responses are smaller.
const BODY_BYTES: usize = 1024;

/// The principal that signed a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// `arn:aws:iam::ACCOUNT:user/NAME`.
    pub arn: String,
    /// The twelve-digit account id.
    pub account: String,
    /// The principal's unique id.
    pub user_id: String,
    /// The access key that signed the request. For a session, the key that started the session.
    pub access_key_id: String,
    /// Further facts about the call that authorization uses.
    pub context: CallContext,
}

impl Caller {
    /// Whether it has temporary credentials.
    pub fn is_session(&self) -> bool {
        self.arn.starts_with("arn:aws:sts:")
    }
}

/// Everything that a handler may read.
pub struct Context<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// In a point-in-time read, the current state, which is used for authorization.
    pub present: Option<&'a State>,
    /// The region and account in ARNs.
    pub arn_scope: &'a ArnScope,
    /// Who signed the request.
    pub caller: &'a Caller,
    /// The model of the operation's service, if it has one.
    pub model: Option<&'static Model>,
    /// The operation's name.
    pub operation: &'static str,
    /// The request id. The ids of new resources derive from it, so a retry creates the same resources.
    pub request: RequestId,
    /// The deployment's secret.
    pub keychain: &'a Keychain,
    /// Parsed policies.
    pub rights: &'a RightsCache,
    /// Recently applied entries.
    pub history: &'a History,
    /// The current time on this node. In a point-in-time read, the time of the historical state.
    pub now: Millis,
    /// The machine's clock, which schedules follow. `now` never goes back, and so can be ahead of it.
    pub wall: Millis,
    /// The settings of reconciliation.
    pub policy: &'a Policy,
    /// The id of the Raft cluster.
    pub cluster_id: &'a str,
    /// The node that runs the handler: the called node for a read, the leader for a write.
    pub node: NodeId,
    /// That node's `tls-name` setting.
    pub tls_names: &'a [String],
}

impl Context<'_> {
    /// The context in which a call is authorized. In a point-in-time read, that context has the current state and time.
    #[must_use]
    pub fn for_authorization(&self) -> Self {
        Self {
            state: self.present.unwrap_or(self.state),
            now: self.present.map_or(self.now, |_| self.wall),
            ..*self
        }
    }

    /// The page that `input` asks for.
    pub fn paging(&self, input: &Input) -> Result<Paging, Exception> {
        Paging::new(&self.keychain.derive("page tokens"), self.operation, input)
    }

    /// The ARN of the instance that a task is on, which for Fargate may be of another cluster.
    pub fn instance_of(&self, task: &Task) -> String {
        let cluster = self
            .state
            .instance(&task.instance)
            .map_or(&task.cluster, |one| &one.cluster);
        self.arn_scope.instance(cluster, task.instance)
    }

    /// Rejects an ARN whose cluster differs from the request's cluster.
    pub fn check_cluster(
        &self,
        named: Option<&ClusterName>,
        cluster: &Cluster,
    ) -> Result<(), Exception> {
        match named.filter(|named| **named != cluster.name) {
            Some(other) => Err(Exception::invalid_parameter(format!(
                "Invalid identifier: Identifier is for cluster {other}. Your cluster is {}",
                cluster.name
            ))),
            None => Ok(()),
        }
    }
}

/// What a validated write asks the server to do.
pub enum Intent {
    /// Commit a command.
    Change(Command),
    /// Commit a command for some items of the request.
    ChangeSome {
        /// The command for the valid items.
        command: Command,
        /// The items that failed validation.
        failures: Vec<Failure>,
    },
    /// Place and start tasks.
    Run {
        /// The tasks.
        ask: Box<RunTaskRequest>,
        /// Named instances that do not exist.
        missing: Vec<Failure>,
    },
    /// Transfer leadership to this node.
    HandOver(NodeId),
    /// Do nothing, because an earlier attempt already executed the request.
    Already(Outcome),
}

/// The result of an [`Intent`].
pub struct Outcome {
    /// What the state machine replied.
    pub reply: Reply,
    /// The items that failed.
    pub failures: Vec<Failure>,
}

impl Outcome {
    /// An outcome without failures.
    #[must_use]
    pub fn of(reply: Reply) -> Self {
        Self {
            reply,
            failures: Vec::new(),
        }
    }

    /// The error for a reply of another operation, which means that a request id was used twice.
    pub fn unexpected_reply(&self) -> Exception {
        Exception::server(format!(
            "The request id belongs to another operation: {:?}.",
            self.reply
        ))
    }
}

/// An entry of a response's `failures`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    pub arn: String,
    /// Such as `MISSING`.
    pub reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// A response as JSON.
pub fn json_body(response: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(BODY_BYTES);
    serde_json::to_writer(&mut bytes, response)
        .expect("responses have string keys and finite numbers");
    bytes.into()
}

impl Failure {
    /// Something asked for by ARN, name or id does not exist.
    pub fn missing(arn: String) -> Self {
        Self {
            arn,
            reason: "MISSING".into(),
            detail: None,
        }
    }

    /// A task or an instance of `cluster` does not exist; `text` is how the caller named it.
    pub fn missing_in(arn_scope: &ArnScope, cluster: &ClusterName, kind: &str, text: &str) -> Self {
        if text.starts_with("arn:") {
            return Self::missing(text.to_owned());
        }
        let ArnScope { region, account } = arn_scope;
        Self::missing(format!(
            "arn:aws:ecs:{region}:{account}:{kind}/{cluster}/{text}"
        ))
    }
}
