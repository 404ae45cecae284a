//! How a service describes itself to the registry: its protocol, its model, and one row for each operation.

use bytes::Bytes;
use quorate_aws::codec::Protocol;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::model::Model;
use quorate_core::StateVersion;
use quorate_core::members::Members;
use serde_json::{Map, Value};

use crate::access::Need;
use crate::context::{Context, Intent, Outcome};
use crate::monitoring::Monitoring;

/// One service.
pub struct ServiceDefinition {
    /// Identifies the service between nodes, and is the prefix of its IAM actions.
    pub name: &'static str,
    /// The service in the credential scope of a request's signature.
    pub signing_name: &'static str,
    pub protocol: Protocol,
    /// `None` only for Quorate's own operations, which validate their input themselves.
    pub model: Option<EmbeddedModel>,
    /// The permissions that a call needs; at least one.
    pub needs: fn(&Context<'_>, &Operation, &Map<String, Value>) -> Vec<Need>,
    pub operations: &'static [Operation],
}

/// The output of `reduce.py`, as text and parsed.
pub struct EmbeddedModel {
    pub source: &'static str,
    pub get: fn() -> &'static Model,
}

/// The `model.json` beside the calling file. The argument is the service's error for input that breaks a constraint.
#[macro_export]
macro_rules! embedded_model {
    ($invalid:expr) => {{
        use quorate_aws::model::Model;
        const SOURCE: &str = include_str!("model.json");
        static MODEL: std::sync::LazyLock<Model> =
            std::sync::LazyLock::new(|| Model::embedded(SOURCE, $invalid));
        Some($crate::operation::EmbeddedModel {
            source: SOURCE,
            get: || &MODEL,
        })
    }};
}
pub use embedded_model;
use futures::future::BoxFuture;

/// One row of the registry.
pub struct Operation {
    /// The name of its service.
    pub service: &'static str,
    /// Its name.
    pub name: &'static str,
    /// The resource part of the ARN that IAM authorizes it for, with input members in braces, or `*`.
    pub resource: &'static str,
    /// Further resources that it is authorized for, in the same form.
    pub other_resources: &'static [&'static str],
    /// The operation's handler.
    pub handler: Handler,
    /// For a write that the previous release lacks, the state version that the leader must know to execute it.
    pub since: Option<StateVersion>,
    /// Whether the leader executes its calls one at a time, because concurrent ones would conflict on one row.
    pub is_serialized: bool,
    /// Set if the operation's resource is stored but has no effect. The text tells users what happens instead.
    pub without_effect: Option<&'static str>,
    /// Whether the handler supports a member of the input. It rejects an unsupported member regardless of its value.
    pub reads: fn(&str) -> bool,
    /// The operation's service. This is a function because the service also refers to its operations.
    owner: fn() -> &'static ServiceDefinition,
    is_audited: bool,
    is_point_in_time: bool,
}

/// Renders a response from the state.
pub type ReadFn = fn(&Context<'_>, Input) -> Result<Bytes, Exception>;
/// Reads or writes logs or metrics.
pub type MonitoringFn = for<'a> fn(
    &'a Context<'a>,
    &'a dyn Monitoring,
    Input,
) -> BoxFuture<'a, Result<Bytes, Exception>>;
type WriteFn = fn(&Context<'_>, Input) -> Result<Intent, Exception>;
type MembershipFn = fn(&Context<'_>, &Members, Input) -> Result<Intent, Exception>;
type RespondFn = fn(&Context<'_>, &Outcome) -> Result<Bytes, Exception>;

/// How an operation is answered.
pub enum Handler {
    /// On any node, after a read barrier.
    Read(ReadFn),
    /// Like `Read`, for a read that may take seconds of CPU time.
    ExpensiveRead(ReadFn),
    /// Like `Read`, for an operation on logs or metrics. It waits for the answers of other nodes.
    Monitoring(MonitoringFn),
    /// On the called node, without a barrier. It must not depend on the state.
    Local(ReadFn),
    /// On the leader: validates the request, then renders the outcome.
    Write(WriteFn, RespondFn),
    /// A write that also needs the leader's view of Raft's members.
    Membership(MembershipFn, RespondFn),
    /// `ListNodes`, which the server answers by asking every node.
    Nodes,
    /// `DescribeUpgrade`, which the server answers by asking every node.
    Upgrade,
    /// `DescribeAttention`: an expensive read, for which the server first asks every node.
    Attention,
    /// `BatchGetImage`, `PutImage`, `ReadVolumeRepository`, `RefreshVolumeBackups` and `CheckBackupDestination`, for which the called node uses its storage.
    Manifests,
    /// `AssumeRoleWithWebIdentity`, which is not signed. The called node first fetches the provider's keys.
    WebIdentity,
}

/// Which node must handle a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    /// Any node, after a read barrier.
    Read,
    /// The leader.
    Write,
    /// The called node, without a read barrier.
    Here,
}

impl Operation {
    pub const fn new(
        service: &'static str,
        owner: fn() -> &'static ServiceDefinition,
        name: &'static str,
        resource: &'static str,
        handler: Handler,
    ) -> Self {
        Self {
            service,
            owner,
            name,
            resource,
            other_resources: &[],
            is_audited: matches!(handler, Handler::Write(..) | Handler::Membership(..)),
            is_point_in_time: false,
            handler,
            since: None,
            is_serialized: false,
            without_effect: None,
            reads: |_| true,
        }
    }

    /// Moves a read whose cost its caller controls off the threads that serve the API.
    pub const fn expensive(self) -> Self {
        let Handler::Read(read) = self.handler else {
            panic!("only a read can be moved");
        };
        Self {
            handler: Handler::ExpensiveRead(read),
            ..self
        }
    }

    pub const fn since(self, since: StateVersion) -> Self {
        Self {
            since: Some(since),
            ..self
        }
    }

    /// Sets whether the operation is audited. Writes are audited by default. A read must be audited if it returns credentials,
    /// secret values, a session or the whole state.
    pub const fn audited(self, is_audited: bool) -> Self {
        Self { is_audited, ..self }
    }

    /// Lets a read accept `X-Quorate-At`. Never use this for a read that returns secret values or credentials.
    pub const fn point_in_time(self) -> Self {
        assert!(matches!(
            self.handler,
            Handler::Read(_) | Handler::ExpensiveRead(_) | Handler::Attention
        ));
        Self {
            is_point_in_time: true,
            ..self
        }
    }

    pub const fn also(self, other_resources: &'static [&'static str]) -> Self {
        Self {
            other_resources,
            ..self
        }
    }

    /// Every resource that it is authorized for.
    pub fn resources(&self) -> impl Iterator<Item = &'static str> {
        [self.resource]
            .into_iter()
            .chain(self.other_resources.iter().copied())
    }

    pub const fn stored_only(self, note: &'static str) -> Self {
        Self {
            without_effect: Some(note),
            ..self
        }
    }

    pub const fn reading(self, reads: fn(&str) -> bool) -> Self {
        Self { reads, ..self }
    }

    pub const fn serialized(self) -> Self {
        Self {
            is_serialized: true,
            ..self
        }
    }

    /// Parses a validated body, and drops the members that the model does not know.
    pub fn input(&self, body: &[u8]) -> Result<Input, Exception> {
        Input::parse(self.model(), self.name, body)
    }

    /// The model that describes this operation, if one does.
    pub fn model(&self) -> Option<&'static Model> {
        (self.owner)().model.as_ref().map(|model| (model.get)())
    }

    /// The permissions that a call needs.
    pub fn needs(&self, cx: &Context<'_>, input: &Map<String, Value>) -> Vec<Need> {
        let mut needs = ((self.owner)().needs)(cx, self, input);
        needs.extend(crate::access::tagging::needs(cx, self, input, &needs[0]));
        needs
    }

    /// Its action in IAM policies.
    #[must_use]
    pub fn action(&self) -> String {
        format!("{}:{}", self.service, self.name)
    }

    /// Whether the audit log records it when it is allowed.
    #[must_use]
    pub fn is_audited(&self) -> bool {
        self.is_audited
    }

    /// Whether it takes `X-Quorate-At`.
    #[must_use]
    pub fn supports_point_in_time_reads(&self) -> bool {
        self.is_point_in_time
    }

    /// Which node has to answer.
    #[must_use]
    pub fn kind(&self) -> OperationKind {
        match self.handler {
            Handler::Read(_)
            | Handler::ExpensiveRead(_)
            | Handler::Monitoring(_)
            | Handler::Manifests
            | Handler::WebIdentity
            | Handler::Attention => OperationKind::Read,
            Handler::Write(..) | Handler::Membership(..) => OperationKind::Write,
            Handler::Local(_) | Handler::Nodes | Handler::Upgrade => OperationKind::Here,
        }
    }
}
